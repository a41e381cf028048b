//! Carries the running revision to a new cluster as part of a backup.
//!
//! The operator's full history cannot be copied, because the pods in it refer to the old cluster's sidecar image and
//! objects. The plugin therefore extracts [`Revisions`] from the history, and on restore writes them to an otherwise
//! empty history ConfigMap.

use std::collections::BTreeMap;

use jiff::Timestamp;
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

/// What a history says about the code that ran last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LastRun {
    /// Its git commit, or the image of its first container.
    pub image: Option<String>,
    /// When the last edit that was not rolled back got its result.
    pub edited_at: Option<Timestamp>,
    /// When any revision last got a result.
    pub changed_at: Option<Timestamp>,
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
    time: Option<Timestamp>,
}

#[derive(Deserialize)]
struct Working {
    number: u32,
    images: BTreeMap<String, String>,
}

impl History {
    fn read(data: &BTreeMap<String, String>) -> anyhow::Result<Option<Self>> {
        let Some(json) = data.get(HISTORY).or(data.get(HISTORY_V1)) else {
            anyhow::ensure!(
                !data.keys().any(|key| key.starts_with("history.")),
                "it has a newer format: upgrade the plugin"
            );
            return Ok(None);
        };
        Ok(Some(serde_json::from_str(json)?))
    }

    /// Returns the revision that runs, and the last pod that has worked. Returns `None` if none has worked yet.
    fn running(&self) -> Option<(&Entry, &Working)> {
        let working = self.working.as_ref()?;
        let on_trial = self.entries.iter().rfind(|entry| matches!(entry.outcome, Outcome::Trial | Outcome::Kept));
        let proven = self.entries.iter().find(|entry| entry.number == working.number);
        Some((on_trial.or(proven)?, working))
    }
}

impl LastRun {
    /// Reads the data of a history ConfigMap. Returns `None` if no pod has worked yet.
    pub fn read(data: &BTreeMap<String, String>) -> anyhow::Result<Option<Self>> {
        let Some(history) = History::read(data)? else { return Ok(None) };
        let Some((running, _)) = history.running() else { return Ok(None) };
        let edits = history.entries.iter().filter(|entry| {
            entry.change.has_edit() && matches!(entry.outcome, Outcome::Trial | Outcome::Kept | Outcome::Proven)
        });
        Ok(Some(Self {
            image: running.images.first().cloned(),
            edited_at: edits.filter_map(|entry| entry.time).max(),
            changed_at: history.entries.iter().filter_map(|entry| entry.time).max(),
        }))
    }
}

impl Revisions {
    /// Reads the data of a history ConfigMap. `templates` has the image of each container in the pod template, by its name.
    pub fn read(data: &BTreeMap<String, String>, templates: &BTreeMap<String, String>) -> anyhow::Result<Self> {
        let restored: Self =
            data.get(REVISIONS).map(|json| serde_json::from_str(json)).transpose()?.unwrap_or_default();
        let Some(history) = History::read(data)? else { return Ok(restored) };
        let undone =
            history.entries.iter().filter(|entry| entry.outcome == Outcome::Final && entry.change.has_release());
        let undone = undone.map(|entry| entry.updates.clone()).collect();
        let Some((running, working)) = history.running() else {
            return Ok(Self { updates: history.updates, images: restored.images, undone });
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
