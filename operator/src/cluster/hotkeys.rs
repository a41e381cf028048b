//! Caches the hotkey address of each node. The operator never lists or watches Secrets: it reads each one by name from
//! time to time, and keeps only the public key.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use sidecar_util::Hotkey;
use tokio::time::Instant;

use crate::model::workload::{Workload, WorkloadKey};

/// Shorter than the time between two resyncs, so that each resync reads the Secret.
const AGE_MAX: Duration = Duration::from_mins(8);

/// The hotkey of a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FoundHotkey {
    pub(crate) hotkey: Hotkey,
    /// Whether the node's Secret has its private key. That of an encrypted file is not known.
    pub(crate) has_secret: bool,
}

struct Entry {
    /// Another spec can name another Secret.
    spec: (String, Option<i64>),
    hotkey: FoundHotkey,
    at: Instant,
}

/// By node.
#[derive(Default)]
pub(crate) struct Hotkeys(Mutex<HashMap<WorkloadKey, Entry>>);

impl Hotkeys {
    /// The hotkey of a node, if its Secret need not be read now.
    pub(crate) fn get(&self, workload: &Workload) -> Option<FoundHotkey> {
        let known = self.0.lock();
        let known = known.get(&workload.key)?;
        let fresh = known.spec == spec(workload) && known.at.elapsed() < AGE_MAX;
        fresh.then_some(known.hotkey)
    }

    /// Stores the hotkey that was read.
    pub(crate) fn put(&self, workload: &Workload, hotkey: FoundHotkey) {
        let known = Entry { spec: spec(workload), hotkey, at: Instant::now() };
        self.0.lock().insert(workload.key.clone(), known);
    }

    /// The next reconcile reads the Secret.
    pub(crate) fn forget(&self, workload: &WorkloadKey) {
        self.0.lock().remove(workload);
    }
}

fn spec(workload: &Workload) -> (String, Option<i64>) {
    (workload.uid.clone(), workload.generation)
}
