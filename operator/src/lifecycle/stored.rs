//! Reads and writes the history in `ConfigMap`s. It is stored there because the operator never rewrites the spec, and a
//! restore from a backup drops the status.
//!
//! | ConfigMap | Key | Content |
//! |---|---|---|
//! | `KIND-NAME-last-good` | `history.v2.json` | The history without its pods |
//! | | `pod.json`, `previous.json` | The last two working pods |
//! | | `restored.v1.json` | What `restore all` knows about the history in the old cluster |
//! | | `images.json`, `proof`, `failed`, `why` | Copies in the format of release 328bdb4 |
//! | `KIND-NAME-updates` | `updates.v1.json` | A copy of the update and the failed images, also in that format |
//! | `KIND-NAME-previous` | | Written only by release 328bdb4 |
//!
//! Version 1 of the history, from release b397633, lacks some fields but needs no conversion. If neither version
//! exists, the history is built from the other keys. The copies keep two commands of release 328bdb4 working: removing
//! `failed` or deleting `KIND-NAME-updates` requests a retry.

use std::collections::BTreeMap;
use std::sync::Arc;

use crds::v1alpha1::restore::{HISTORY, HISTORY_V1, Pin, REVISIONS, Revisions};
use crds::v1alpha1::{Change, Outcome};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::history::{Entry, History, Update, Waiting, Working};
use crate::model::images::{self, Images};
use crate::model::revision::{Revision, SharedRevision};
use crate::model::workload::Workload;
use crate::resources::pod::program_containers;
use crate::resources::record::{self, Data, Record};

const POD: &str = "pod.json";
const PREVIOUS: &str = "previous.json";
const IMAGES: &str = "images.json";
const PROOF: &str = "proof";
const FAILED: &str = "failed";
const WHY: &str = "why";
const UPDATES: &str = "updates.v1.json";

#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct UpdatesFile {
    update: Option<Update>,
    /// The image of the release that is waiting to be installed, and when it started waiting.
    seen: Option<(String, Timestamp)>,
    failed: Vec<FailedImage>,
}

#[derive(PartialEq, Serialize, Deserialize)]
struct FailedImage {
    image: String,
    why: String,
    /// Set if the image will be retried, and `None` if the failure is final.
    retry_at: Option<Timestamp>,
}

/// The contents of a workload's history `ConfigMap`s.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stored {
    pub(crate) history: History,
    pub(crate) state: StoredState,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum StoredState {
    #[default]
    Current,
    /// The user has requested a retry of the history entries with these numbers, by removing the key `failed` or the
    /// updates ConfigMap.
    Edited(Vec<u32>),
    /// The file with this name is corrupt or was written by a newer release, and must not be overwritten.
    Unreadable(String),
}

fn parse<T: DeserializeOwned>(data: &Data, key: &str) -> Option<T> {
    serde_json::from_str(data.get(key)?).ok()
}

/// Reads a workload's history from the `ConfigMap`s that `get` returns.
///
/// 1. If there is no readable history, build one from a backup's list of revisions or from the older format.
/// 2. Otherwise, add the two working pods, which are stored under their own keys.
/// 3. Check whether the user has removed a copy in the older format to request a retry.
pub(crate) fn read(get: impl Fn(Record) -> Option<Arc<Data>>) -> Stored {
    let data = get(Record::LastGood).unwrap_or_default();
    let updates = get(Record::Updates);
    let restored = parse(&data, REVISIONS).map(of_backup);

    let Some(mut history) = parse::<History>(&data, HISTORY).or_else(|| parse(&data, HISTORY_V1)) else {
        let history = restored.unwrap_or_else(|| {
            migrate(&data, get(Record::Previous).as_deref(), updates.and_then(|data| parse(&data, UPDATES)))
        });
        let state = match data.keys().find(|key| key.starts_with("history.")) {
            Some(file) => StoredState::Unreadable(file.clone()),
            None => StoredState::Current,
        };
        return Stored { history, state };
    };
    if let Some(restored) = restored {
        history.restored_images = restored.restored_images;
    }
    history.working = with_pod(history.working, &data, POD);
    history.previous = with_pod(history.previous, &data, PREVIOUS);

    let is_retried =
        |entry: &Entry| if entry.change.has_release() { updates.is_none() } else { !data.contains_key(FAILED) };
    let retried = history.numbers(|entry| entry.is_barred() && is_retried(entry));
    Stored { history, state: if retried.is_empty() { StoredState::Current } else { StoredState::Edited(retried) } }
}

/// Adds the pod manifest that is stored under `key` to the record of a working pod. Returns `None` if the manifest is
/// missing or unreadable.
fn with_pod(working: Option<Working>, data: &Data, key: &str) -> Option<Working> {
    let working = working?;
    Some(Working { pod: Arc::new(parse(data, key)?), ..working })
}

/// Builds the initial history of a workload that was restored from a backup.
fn of_backup(revisions: Revisions) -> History {
    let convert = |pins: Vec<Pin>| pins.into_iter().map(|Pin { template, image }| Update { template, image }).collect();
    let mut history = History {
        updates: convert(revisions.updates),
        restored_images: Some(convert(revisions.images)),
        ..History::default()
    };
    for pins in revisions.undone {
        history.push(Entry {
            change: Change::Release,
            images: pins.iter().map(|pin| pin.image.clone()).collect(),
            updates: convert(pins),
            outcome: Outcome::Final,
            cause: Some("it was undone before the backup".into()),
            ..Entry::default()
        });
    }
    history
}

/// Builds a history from the records of release 328bdb4. Its failures become final, because those records do not
/// distinguish a failure from an `undo`.
fn migrate(last_good: &Data, previous: Option<&Data>, updates: Option<UpdatesFile>) -> History {
    let mut history = History::default();
    if let Some(last) = earlier_pod(last_good) {
        let mut pods = Vec::new();
        // After an `undo`, both records have the same pod.
        if let Some(previous) = previous.and_then(earlier_pod)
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

/// Reads a working pod from the record of an earlier release. Records from f280815 contain neither images nor a proof.
fn earlier_pod(data: &Data) -> Option<Working> {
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

/// Returns the `ConfigMap`s that store the history, in the order in which they must be written. The updates ConfigMap
/// comes first, because its absence would look like a retry request.
pub(crate) fn config_maps(workload: &Workload, history: &History) -> Vec<ConfigMap> {
    let mut data = BTreeMap::from([(HISTORY.to_owned(), json!(history).to_string())]);
    if let Some(working) = &history.working {
        data.insert(POD.into(), json!(*working.pod).to_string());
        data.insert(IMAGES.into(), json!(working.images).to_string());
        data.insert(PROOF.into(), json!(working.proof).as_str().unwrap_or_default().to_owned());
    }
    if let Some(previous) = &history.previous {
        data.insert(PREVIOUS.into(), json!(*previous.pod).to_string());
    }

    let mut file = UpdatesFile { update: history.updates.first().cloned(), ..UpdatesFile::default() };
    for entry in history.entries.iter().filter(|entry| entry.is_barred()) {
        let why = entry.cause.clone().unwrap_or_default();
        if entry.change.has_release() {
            let retry_at = if entry.outcome == Outcome::Final { None } else { entry.time };
            let image = entry.updates.first().map(|update| update.image.clone()).unwrap_or_default();
            file.failed.push(FailedImage { image, why, retry_at });
            if entry.updates == history.updates {
                file.update = history.working_updates().into_iter().next();
            }
        } else {
            let Revision { spec_hash, shared } = &entry.revision;
            data.insert(FAILED.into(), format!("{spec_hash} {} {}", shared.settings_hash, shared.sidecar));
            data.insert(WHY.into(), why);
        }
    }

    let mut maps = Vec::new();
    if workload.spec.updates.is_some() || file != UpdatesFile::default() {
        maps.push(record::config_map(
            workload,
            Record::Updates,
            [(UPDATES.into(), format!("{:#}", json!(file)))].into(),
        ));
    }
    maps.push(record::config_map(workload, Record::LastGood, data));
    maps
}
