//! Builds a history from the records that precede `history.v1.json`.
//!
//! | ConfigMap | Key | Content |
//! |---|---|---|
//! | `KIND-NAME-last-good` | `pod.json`, `images.json`, `proof` | The last working pod. f280815 wrote only the first key |
//! | | `failed`, `why` | The revision that was rolled back |
//! | `KIND-NAME-previous` | as in the first row | The pod that worked before |
//! | `KIND-NAME-updates` | `updates.v1.json` | The update and the failed images |

use std::sync::Arc;

use crds::v1alpha1::{Change, Outcome};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde::Deserialize;
use serde_json::json;

use super::{POD, parse};
use crate::lifecycle::history::{Entry, History, Update, Waiting, Working};
use crate::model::images::{self, Images};
use crate::model::revision::{Revision, SharedRevision};
use crate::resources::pod::program_containers;
use crate::resources::record::{Data, Record};

const IMAGES: &str = "images.json";
const PROOF: &str = "proof";
const FAILED: &str = "failed";
const WHY: &str = "why";
const UPDATES: &str = "updates.v1.json";

#[derive(Default, Deserialize)]
#[serde(default)]
struct UpdatesFile {
    update: Option<Update>,
    /// The image of the release that is waiting to be installed, and when it started waiting.
    seen: Option<(String, Timestamp)>,
    failed: Vec<FailedImage>,
}

#[derive(Deserialize)]
struct FailedImage {
    image: String,
    why: String,
    /// Set if the image will be retried, and `None` if the failure is final.
    retry_at: Option<Timestamp>,
}

pub(super) fn read(last_good: &Data, get: impl Fn(Record) -> Option<Arc<Data>>) -> History {
    // Storing a history removes `proof`, and leaves the other two ConfigMaps to become outdated.
    if last_good.contains_key(POD) && !last_good.contains_key(PROOF) {
        return migrate(last_good, None, None);
    }
    let updates = get(Record::Updates).and_then(|data| parse(&data, UPDATES));
    migrate(last_good, get(Record::Previous).as_deref(), updates)
}

/// Converts the records. Their failures become final, because they do not distinguish a failure from an `undo`.
fn migrate(last_good: &Data, previous: Option<&Data>, updates: Option<UpdatesFile>) -> History {
    let mut history = History::default();
    if let Some(last) = working_pod(last_good) {
        let mut pods = Vec::new();
        // After an `undo`, both records have the same pod.
        if let Some(previous) = previous.and_then(working_pod)
            && (previous.revision() != last.revision() || previous.images != last.images)
        {
            pods.push(previous);
        }
        pods.push(last);

        for working in pods {
            let change = match &history.working {
                Some(before) => before.change_to(&working.revision(), &Update::of(&working.pod)),
                None => Change::First,
            };
            let number = history.push(Entry { outcome: Outcome::Proven, ..Entry::of(&working.pod, change) });
            history.previous = history.working.take();
            history.working = Some(Working { number, ..working });
        }
    }

    let failure = |why: String| Entry { outcome: Outcome::Final, failures: 1, cause: Some(why), ..Entry::default() };
    let without_template = |image: String| vec![Update { template: String::new(), image }];
    let UpdatesFile { update, seen, failed } = updates.unwrap_or_default();
    history.updates = match update {
        Some(update) => vec![update],
        None => history.working_updates(),
    };
    history.waiting = seen.map(|(image, since)| Waiting { updates: without_template(image), since });
    for FailedImage { image, why, retry_at } in failed {
        if retry_at.is_some() {
            continue;
        }
        let images = vec![image.clone()];
        let updates = without_template(image);
        history.push(Entry { change: Change::Release, images, updates, ..failure(why) });
    }

    if let Some(failed) = last_good.get(FAILED)
        && let Some(working) = &history.working
    {
        let mut parts = failed.split(' ');
        let [spec_hash, settings_hash, sidecar] = std::array::from_fn(|_| parts.next().unwrap_or_default().to_owned());
        let revision = Revision { spec_hash, shared: SharedRevision { settings_hash, sidecar } };
        let change = working.change_to(&revision, &history.updates);
        let updates = std::mem::replace(&mut history.updates, Update::of(&working.pod));
        history.push(Entry { revision, change, updates, ..failure(last_good.get(WHY).cloned().unwrap_or_default()) });
    }
    history
}

fn working_pod(data: &Data) -> Option<Working> {
    let proof = serde_json::from_value(json!(data.get(PROOF))).unwrap_or_default();
    let pod = Arc::new(parse::<Pod>(data, POD)?);
    let mut images = Images::new();
    for container in program_containers(&pod) {
        if let Some(image) = &container.image
            && images::digest(image).is_some()
        {
            images.insert(container.name.clone(), image.clone());
        }
    }
    images.extend(parse::<Images>(data, IMAGES).unwrap_or_default());
    Some(Working { pod, images, proof, ..Working::default() })
}
