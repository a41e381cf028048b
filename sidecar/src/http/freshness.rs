//! Refreshes the metagraph before a request that needs it, because an idle sidecar skips most blocks.

use std::time::Duration;

use http::Uri;
use tokio::time::timeout;

use crate::subnet::Subnet;

/// The routes below `/v1/` that serve or depend on the metagraph. Each name also covers its subpaths.
const READERS: [&str; 14] = [
    "axon",
    "balances",
    "bonds",
    "commitments",
    "hyperparameters",
    "identities",
    "metagraph",
    "nodes",
    "requests",
    "status",
    "submissions",
    "validators",
    "watch",
    "weights",
];

/// Maximum time that a request waits for a refresh. It is then served the last known metagraph, as it would be if the
/// endpoint were busy.
const WAIT_MAX: Duration = Duration::from_secs(4);

/// Refreshes the metagraph of an idle sidecar, if the request for `uri` needs it.
pub(super) async fn catch_up(subnet: &Subnet, uri: &Uri) {
    let is_reader = uri.path().split('/').nth(2).is_some_and(|route| READERS.contains(&route));
    if !is_reader || uri.path() == "/v1/requests/sign" || uri.query() == Some("refresh=false") {
        return;
    }
    subnet.chain.mark_used();
    let view = subnet.chain.view();
    if view.is_idle && view.is_synced() {
        let mut registry = subnet.registry.watch(None);
        let current = async {
            let Ok(view) = subnet.chain.refresh().await else { return };
            while subnet.registry.snapshot().block < view.block {
                registry.next().await;
            }
        };
        let _ = timeout(WAIT_MAX, current).await;
    }
}
