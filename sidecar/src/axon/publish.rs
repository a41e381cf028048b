//! Publishes the address of the axon that the settings of the node contain.
//!
//! The operator finds the address and writes it to the settings. The sidecar compares it with the chain after each block, so
//! the address is also published again after a new registration of the hotkey. A program with a wallet chooses version and
//! protocol with its `serve_axon`, which is not submitted.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use sidecar_metagraph::extrinsics::Wait;
use sidecar_util::AxonProtocol;
use sidecar_util::config::NodeSettings;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::net::client::Caller;
use crate::signer::{Signer, SubmissionRequest};
use crate::subnet::Subnet;
use crate::wallet::{AxonSoftware, Wallet};

/// Time until the same address is published again. Another process that publishes another address must not cause an extrinsic
/// with each block. The chain accepts an axon every 50 blocks, which is the same time.
const REPEAT: Duration = Duration::from_mins(10);

/// Time until a failed attempt is repeated. A sidecar needs a few blocks after its start until it can sign.
const RETRY: Duration = Duration::from_secs(30);

/// Version and protocol until the program or the chain has others.
const NO_SOFTWARE: AxonSoftware = AxonSoftware { version: 0, protocol: AxonProtocol::Tcp };

/// Publishes the address and its changes until `stop`.
pub(crate) async fn run(
    subnet: Arc<Subnet>,
    signer: Arc<Signer>,
    wallet: Option<Arc<Wallet>>,
    settings: watch::Receiver<Arc<NodeSettings>>,
    stop: CancellationToken,
) {
    // The submitter finishes what it has started, also if nobody waits for it.
    stop.run_until_cancelled(follow(&subnet, &signer, wallet.as_deref(), settings)).await;
}

async fn follow(
    subnet: &Subnet,
    signer: &Signer,
    wallet: Option<&Wallet>,
    mut settings: watch::Receiver<Arc<NodeSettings>>,
) {
    let mut chain = subnet.chain.watch();
    // The last address, and the time from which it can be published again.
    let mut last: Option<((SocketAddr, AxonSoftware), Instant)> = None;
    loop {
        let view = chain.borrow_and_update().clone();
        let wanted = settings.borrow_and_update().axon;
        let own = view.metagraph.as_ref().and_then(|metagraph| metagraph.by_hotkey(&subnet.hotkey));
        if let (Some(address), Some(own)) = (wanted, own) {
            let shown = own.axon.as_ref().map(|axon| {
                (SocketAddr::new(axon.ip, axon.port), AxonSoftware { version: axon.version, protocol: axon.protocol })
            });
            let of_program = wallet.and_then(Wallet::axon_software);
            let software = of_program.or(shown.map(|(_, software)| software)).unwrap_or(NO_SOFTWARE);
            let wanted = (address, software);
            let is_published = shown == Some(wanted);
            let is_due = last.is_none_or(|(tried, next)| tried != wanted || Instant::now() >= next);
            if !is_published && is_due {
                let pause = if publish(signer, wanted).await { REPEAT } else { RETRY };
                last = Some((wanted, Instant::now() + pause));
            }
        }
        tokio::select! {
            changed = chain.changed() => if changed.is_err() {
                return;
            },
            Ok(()) = settings.changed() => {}
        }
    }
}

/// Returns whether the chain has the address.
async fn publish(signer: &Signer, (address, AxonSoftware { version, protocol }): (SocketAddr, AxonSoftware)) -> bool {
    let (ip, port) = (address.ip(), address.port());
    let wanted = SubmissionRequest::Axon { ip, port, protocol, version };
    let key = format!("axon-{:032x}", rand::random::<u128>());
    match signer.submit(Caller::default(), &key, wanted, Wait::Finalized).await {
        Ok(submission) => {
            info!(%address, block = submission.block, state = ?submission.state, "published the axon");
            true
        }
        Err(refusal) => {
            warn!(%address, reason = refusal.reason(), %refusal, "cannot publish the axon yet, will retry");
            false
        }
    }
}
