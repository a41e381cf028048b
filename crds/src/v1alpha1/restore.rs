//! Carries the running revision to a new cluster as part of a backup.
//!
//! The operator's full history cannot be copied, because the pods in it refer to the old cluster's sidecar image and
//! objects. The plugin therefore extracts [`Revisions`] from the history, and on restore writes them to an otherwise
//! empty history ConfigMap.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Change, Outcome};

/// The key of [`Revisions`] in the history ConfigMap.
pub const REVISIONS: &str = "restored.v1.json";
/// The key of the operator's revision history in the history ConfigMap.
pub const HISTORY: &str = "history.v2.json";
/// The key of a revision history in version 1 of the format.
pub const HISTORY_V1: &str = "history.v1.json";
/// The key of the last working pod, to which a rollback returns.
pub const WORKING_POD: &str = "pod.json";
/// Suffix of the history ConfigMap's name, which is `POD-last-good`.
pub const HISTORY_SUFFIX: &str = "last-good";

/// The exact image or git commit that replaces a reference in the spec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The image in the pod template, or `git+URL:REF`.
    pub template: String,
    /// The image with its digest, or `URL:REF@COMMIT`.
    pub image: String,
}

/// The code that wrote a validator's data, and the code that must not run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revisions {
    /// The commit, and the images that `spec.updates` has installed.
    pub updates: Vec<Pin>,
    /// The digests that the image tags resolved to. Images that did not come from a registry are omitted.
    pub images: Vec<Pin>,
    /// The releases that the user has undone.
    pub undone: Vec<Vec<Pin>>,
}

/// The part of the operator's history that a backup reads.
#[derive(Deserialize)]
struct History {
    entries: Vec<Entry>,
    working: Option<Working>,
    updates: Vec<Pin>,
}

#[derive(Deserialize)]
struct Entry {
    number: u32,
    change: Change,
    outcome: Outcome,
    updates: Vec<Pin>,
    images: Vec<String>,
}

#[derive(Deserialize)]
struct Working {
    number: u32,
    images: BTreeMap<String, String>,
}

impl Revisions {
    /// Reads the data of a history ConfigMap. `templates` has the image of each container in the pod template, by its name.
    pub fn read(data: &BTreeMap<String, String>, templates: &BTreeMap<String, String>) -> anyhow::Result<Self> {
        let restored: Self =
            data.get(REVISIONS).map(|json| serde_json::from_str(json)).transpose()?.unwrap_or_default();
        let Some(json) = data.get(HISTORY).or(data.get(HISTORY_V1)) else {
            anyhow::ensure!(
                !data.keys().any(|key| key.starts_with("history.")),
                "it has a newer format: upgrade the plugin"
            );
            return Ok(restored);
        };
        let History { entries, working, updates } = serde_json::from_str(json)?;
        let undone = entries.iter().filter(|entry| entry.outcome == Outcome::Final && entry.change.has_release());
        let undone = undone.map(|entry| entry.updates.clone()).collect();
        let on_trial = entries.iter().rfind(|entry| matches!(entry.outcome, Outcome::Trial | Outcome::Kept));
        let proven =
            entries.iter().find(|entry| working.as_ref().is_some_and(|working| working.number == entry.number));
        let Some((running, working)) = on_trial.or(proven).zip(working) else {
            return Ok(Self { updates, images: restored.images, undone });
        };
        let pin = |(container, template): (&String, &String)| {
            let (_, digest) = working.images.get(container)?.split_once('@')?;
            let image = running.images.iter().find(|image| image.ends_with(digest))?;
            Some(Pin { template: template.clone(), image: image.clone() })
        };
        Ok(Self { updates: running.updates.clone(), images: templates.iter().filter_map(pin).collect(), undone })
    }

    /// The exact image for one of the pod template, if it is known.
    pub fn image_for(&self, template: &str) -> Option<&str> {
        self.updates.iter().chain(&self.images).find(|pin| pin.template == template).map(|pin| &*pin.image)
    }
}
