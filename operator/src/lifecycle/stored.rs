//! Reads and writes the history in the ConfigMap `KIND-NAME-last-good`. It is stored there because the operator never
//! rewrites the spec, and a restore from a backup drops the status.
//!
//! | Key | Content |
//! |---|---|
//! | `history.v2.json` | The history without its pods |
//! | `pod.json`, `previous.json` | The last two working pods |
//! | `restored.v1.json` | What `restore all` knows about the history in the old cluster |
//!
//! Version 1 of the history lacks some fields but needs no conversion. [`legacy`] reads what came before it.

mod legacy;

use std::collections::BTreeMap;
use std::sync::Arc;

use crds::v1alpha1::restore::{HISTORY, HISTORY_V1, Pin, REVISIONS, Revisions, WORKING_POD as POD};
use crds::v1alpha1::{Change, Outcome};
use k8s_openapi::api::core::v1::ConfigMap;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::history::{Entry, History, Update, Working};
use crate::model::workload::Workload;
use crate::resources::record::{self, Data, Record};

const PREVIOUS: &str = "previous.json";

/// The contents of a workload's history ConfigMap.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stored {
    pub(crate) history: History,
    /// The key of a history that is corrupt or was written by a newer release, and must not be overwritten.
    pub(crate) unreadable: Option<String>,
}

fn parse<T: DeserializeOwned>(data: &Data, key: &str) -> Option<T> {
    serde_json::from_str(data.get(key)?).ok()
}

/// Reads a workload's history from the `ConfigMap`s that `get` returns. If there is no readable history, builds one from
/// a backup's list of revisions or from the older format.
pub(crate) fn read(get: impl Fn(Record) -> Option<Arc<Data>>) -> Stored {
    let data = get(Record::LastGood).unwrap_or_default();
    let restored = parse(&data, REVISIONS).map(of_backup);

    let Some(mut history) = parse::<History>(&data, HISTORY).or_else(|| parse(&data, HISTORY_V1)) else {
        let history = restored.unwrap_or_else(|| legacy::read(&data, get));
        return Stored { history, unreadable: data.keys().find(|key| key.starts_with("history.")).cloned() };
    };
    if let Some(restored) = restored {
        history.restored_images = restored.restored_images;
    }
    history.working = with_pod(history.working, &data, POD);
    history.previous = with_pod(history.previous, &data, PREVIOUS);
    Stored { history, unreadable: None }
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

/// Returns the ConfigMap that stores the history, with the workload as its only owner.
pub(crate) fn config_map(workload: &Workload, history: &History) -> ConfigMap {
    let mut data = BTreeMap::from([(HISTORY.to_owned(), json!(history).to_string())]);
    if let Some(working) = &history.working {
        data.insert(POD.into(), json!(*working.pod).to_string());
    }
    if let Some(previous) = &history.previous {
        data.insert(PREVIOUS.into(), json!(*previous.pod).to_string());
    }
    record::config_map(workload, data)
}
