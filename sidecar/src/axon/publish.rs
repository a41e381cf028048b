//! Publishes the axon address on the chain, and keeps it correct.
//!
//! With `axon.publish`, the operator discovers the address and writes it to the settings file, and subnet code with a
//! wallet only chooses the version and protocol. Otherwise the subnet's code chooses the address, and the sidecar
//! corrects it. The sidecar compares the result with each metagraph, so it also publishes the address again after a
//! re-registration, which deletes the axon.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use sidecar_metagraph::extrinsics::{AxonInfo, Wait};
use sidecar_signer::{Caller, Signer, SubmissionRequest};
use sidecar_util::config::NodeSettings;
use sidecar_util::wallet::WalletMode;
use sidecar_util::{AxonProtocol, NetUid, random};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::subnet::Subnet;
use crate::wallet::Wallet;
use crate::wallet::axon::{AxonSoftware, LastCall, ProgramAxon};

/// Delay before the same address is published again. Without it, another process that publishes a different address
/// would cause an extrinsic in every block. It matches the chain's limit of one axon update every 50 blocks.
const REPEAT: Duration = Duration::from_mins(10);

/// Delay before retrying a failed attempt to publish the axon. A new sidecar needs a few blocks before it can sign.
const RETRY: Duration = Duration::from_secs(30);

/// Default version and protocol, used until the program or the chain provides them.
const NO_SOFTWARE: AxonSoftware = AxonSoftware { version: 0, protocol: AxonProtocol::Tcp };

type Axon = (SocketAddr, AxonSoftware);

/// Publishes the address and its changes until `stop`.
pub(crate) async fn run(
    subnet: Arc<Subnet>,
    signer: Arc<Signer>,
    wallet: Option<Arc<Wallet>>,
    settings: watch::Receiver<Arc<NodeSettings>>,
    stop: CancellationToken,
) {
    // Cancelling is safe, because the submitter finishes a submission even if nobody is waiting for it.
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
    let mut last: Option<(Axon, Instant)> = None;
    let (mut last_shown, mut registered_at) = (None, None);
    loop {
        let view = chain.borrow_and_update().clone();
        let fixed = settings.borrow_and_update().axon;
        let own = view.roles().and_then(|metagraph| metagraph.by_hotkey(&subnet.hotkey));
        // Publish immediately after a new registration: no rate limit applies yet, and the immunity period is running.
        if own.map(|own| own.registered_at) != registered_at {
            (registered_at, last) = (own.map(|own| own.registered_at), None);
        }
        if let Some(own) = own {
            let shown = own.axon.as_ref().map(|axon| {
                (SocketAddr::new(axon.ip, axon.port), AxonSoftware { version: axon.version, protocol: axon.protocol })
            });
            last_shown = shown.or(last_shown);
            let program = wallet.filter(|wallet| wallet.mode == WalletMode::Sidecar).map(|wallet| &wallet.axon);
            if let Some(wanted) = wanted(fixed, program, last_shown)
                && shown != Some(wanted)
                && last.is_none_or(|(tried, next)| tried != wanted || Instant::now() >= next)
            {
                let netuid = subnet.network.borrow().netuid;
                let pause =
                    if publish(signer, wanted, fixed.is_none().then_some(netuid)).await { REPEAT } else { RETRY };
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

/// Returns the axon that should be on the chain. The SDK skips `serve_axon` if the chain already has its address, so
/// the last axon seen on the chain can stand in for that call.
fn wanted(fixed: Option<SocketAddr>, program: Option<&ProgramAxon>, last_shown: Option<Axon>) -> Option<Axon> {
    let call = program.map(ProgramAxon::last_call);
    let (address, software) = match (fixed, call) {
        (Some(address), Some(LastCall::Replaced(software) | LastCall::Corrected(_, software))) => {
            return Some((address, software));
        }
        (Some(address), _) => return Some((address, last_shown.map_or(NO_SOFTWARE, |(_, software)| software))),
        (None, Some(LastCall::Corrected(address, software))) => (address, software),
        (None, Some(LastCall::Passed | LastCall::Replaced(_))) => last_shown?,
        (None, Some(LastCall::Special) | None) => return None,
    };
    Some((program?.correct(address), software))
}

/// Publishes the axon, and returns whether the chain has the address. `of_program` is the netuid if the program chose
/// the address.
async fn publish(
    signer: &Signer,
    (address, AxonSoftware { version, protocol }): Axon,
    of_program: Option<NetUid>,
) -> bool {
    let (ip, port) = (address.ip(), address.port());
    let wanted = match of_program {
        Some(netuid) => {
            SubmissionRequest::AxonOfProgram(AxonInfo { netuid, ip, port, protocol, version, allow_private: true })
        }
        None => SubmissionRequest::Axon { ip, port, protocol, version },
    };
    let key = format!("axon-{:032x}", random::value::<u128>());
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
