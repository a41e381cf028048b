//! Caches the hotkey address of each workload. The operator never lists or watches Secrets. It periodically reads each
//! Secret by name, and keeps only the public key.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sidecar_util::Hotkey;
use tokio::time::Instant;

use crate::model::workload::{Workload, WorkloadKey};

/// How long a cached hotkey is valid. This is shorter than the interval between a workload's periodic reconciles, so
/// that each of them reads the Secret again.
const AGE_MAX: Duration = Duration::from_mins(8);

/// A workload's hotkey.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FoundHotkey {
    pub(crate) hotkey: Hotkey,
    /// Whether the workload's Secret is known to contain the private key. This is not known for an encrypted file.
    pub(crate) has_secret: bool,
}

struct Entry {
    /// UID and generation of the workload. A change invalidates the entry, because the new spec may name another
    /// Secret.
    spec: (String, Option<i64>),
    hotkey: FoundHotkey,
    at: Instant,
}

/// The cached hotkeys, by workload.
#[derive(Default)]
pub(crate) struct Hotkeys(Mutex<HashMap<WorkloadKey, Entry>>);

impl Hotkeys {
    /// Returns a workload's cached hotkey, or `None` if its Secret must be read.
    pub(crate) fn get(&self, workload: &Workload) -> Option<FoundHotkey> {
        let known = self.0.lock();
        let known = known.get(&workload.key)?;
        let fresh = known.spec == spec(workload) && known.at.elapsed() < AGE_MAX;
        fresh.then_some(known.hotkey)
    }

    /// Caches the hotkey that was just read for a workload.
    pub(crate) fn put(&self, workload: &Workload, hotkey: FoundHotkey) {
        let known = Entry { spec: spec(workload), hotkey, at: Instant::now() };
        self.0.lock().insert(workload.key.clone(), known);
    }

    /// Removes a workload's entry, so that the next reconcile reads the Secret again.
    pub(crate) fn forget(&self, workload: &WorkloadKey) {
        self.0.lock().remove(workload);
    }
}

fn spec(workload: &Workload) -> (String, Option<i64>) {
    (workload.uid.clone(), workload.generation)
}
