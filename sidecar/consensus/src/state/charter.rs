//! The newest charter that a member knows. It is kept outside the state's lock, because every message needs it.

use std::sync::Arc;

use sidecar_store::charter::Charter;
use tokio::sync::watch;

use crate::state::rules::ParsedCharter;

/// Clones refer to the same charter.
#[derive(Debug, Clone, Default)]
pub(crate) struct KnownCharter(watch::Sender<Option<Arc<ParsedCharter>>>);

impl KnownCharter {
    /// Keeps a verified charter, unless a newer one is known.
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
