//! The newest charter that a member knows. It is kept outside the state's lock, because every message needs it.

use std::sync::Arc;

use sidecar_store::charter::Charter;
use tokio::sync::watch;

use crate::state::rules::ParsedCharter;

/// The newest charter (the signed members and rules of the group) that this member knows. Clones share the value.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownCharter(watch::Sender<Option<Arc<ParsedCharter>>>);

impl KnownCharter {
    /// Stores a charter that the caller has verified, if it is newer than the known one.
    pub(crate) fn learn(&self, charter: Option<&Charter>) {
        let Some(charter) = charter else { return };
        self.0.send_if_modified(|known| {
            let is_newer = known.as_ref().is_none_or(|known| known.serial < charter.serial);
            if is_newer {
                *known = Some(Arc::new(ParsedCharter::new(charter.clone())));
            }
            is_newer
        });
    }

    pub(crate) fn get(&self) -> Option<Arc<ParsedCharter>> {
        self.0.borrow().clone()
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<ParsedCharter>>> {
        self.0.subscribe()
    }
}
