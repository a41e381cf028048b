//! Watches the chain while this process holds the lease, to detect a second signer on the subnet and to check a
//! delegate's permission.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sidecar_metagraph::extrinsics::{Authority, ForeignExtrinsic, Request, SubnetCheck, Watched};
use sidecar_util::Metagraph;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::guard::Permit;
use super::{ForeignSignature, Running, Signer};

/// Number of blocks between checks for a second signer while the neuron's weights and axon are unchanged. Each check
/// costs two RPC calls.
const CALM_BLOCKS: u64 = 8;

/// Number of blocks after acquiring the lease during which an extrinsic's era (validity period) may begin and still be
/// attributed to the previous holder. This allows for the metagraph being a few blocks behind the best block.
const GRACE_BLOCKS: u64 = 8;

/// Timeout for one check for a second signer. A check has to wait for submissions and for the endpoint's rate limit.
const CHECK_DEADLINE: Duration = Duration::from_mins(2);

/// The progress of the search for a second signer since this process acquired the lease.
struct Progress {
    epoch: u64,
    watched: Watched,
    /// The blocks in which the neuron's weights and axon were last updated, as of the last check. `None` makes the next
    /// check due immediately.
    changes: Option<(u64, u64)>,
}

impl Signer {
    pub(super) async fn watch_chain(&self, stop: CancellationToken) {
        let (mut views, mut heard) = (self.chain.watch(), self.lease.listen());
        let mut progress: Option<Progress> = None;
        loop {
            heard.mark_unchanged();
            let view = views.borrow_and_update().clone();
            if let (Some(read), Ok(Permit { epoch })) = (view.block, self.lease.held())
                && view.has_found_subnet()
            {
                let (netuid, block) = (self.network.borrow().netuid, view.finalized_block.unwrap_or(read));
                let metagraph = view.roles().map(AsRef::as_ref);
                let read = metagraph.map_or(read, |metagraph| metagraph.block);
                progress.take_if(|progress| (progress.epoch, progress.watched.netuid) != (epoch, netuid));
                let watched = Watched { netuid, since: block + GRACE_BLOCKS, checked: block, for_successor: false };
                let progress = progress.get_or_insert(Progress { epoch, watched, changes: None });
                stop.run_until_cancelled(self.check_if_due(progress, read, metagraph)).await;
            }
            self.accept_configured();
            tokio::select! {
                () = stop.cancelled() => return,
                changed = views.changed() => if changed.is_err() {
                    return;
                },
                _ = heard.changed() => {}
            }
        }
    }

    /// Returns the blocks in which this neuron's weights and axon were last updated, for [`Progress::changes`].
    fn changes_in(&self, metagraph: &Metagraph) -> Option<(u64, u64)> {
        let own = metagraph.by_hotkey(&self.hotkey())?;
        let weights = metagraph.mechanisms_of(own).map(|values| values.last_update).max().unwrap_or(0);
        Some((weights, own.axon.as_ref().map_or(0, |axon| axon.block)))
    }

    /// Checks the chain for a second signer if the neuron has changed or enough blocks have passed. `read` is the block
    /// at which the subnet was last read.
    async fn check_if_due(&self, progress: &mut Progress, read: u64, metagraph: Option<&Metagraph>) {
        let changes = metagraph.and_then(|metagraph| self.changes_in(metagraph)).unwrap_or_default();
        if progress.changes == Some(changes) && read < progress.watched.checked + CALM_BLOCKS {
            return;
        }
        let Ok(handle) = self.with_submitter(Running::handle) else { return };
        // The check is retried at the next block. A lasting problem shows up in the chain's status.
        let mut check = match timeout(CHECK_DEADLINE, handle.check(progress.watched)).await {
            Ok(Ok(check)) => check,
            failed => return debug!(?failed, "cannot check the subnet for a second signer"),
        };
        // If the lease has expired, a new holder may have signed extrinsics that this process does not know about. The
        // check is repeated once the lease has been renewed.
        if self.lease.held() != Ok(Permit { epoch: progress.epoch }) {
            return;
        }
        progress.watched.checked = progress.watched.checked.max(check.block);
        self.lease.note_check(progress.watched, &mut check);
        let SubnetCheck { block, foreign, other_weights, journal_problem, missing_grant, has_grant, .. } = check;
        self.other_weights.lock().add(progress.watched.netuid, other_weights);
        *self.journal_problem.lock() = journal_problem;
        progress.changes = Some(changes).filter(|(weights, axon)| *weights.max(axon) <= block);

        if has_grant && self.keys.signatory.authority != Authority::Hotkey {
            self.has_had_grant.store(true, Ordering::Relaxed);
        }
        let before = std::mem::replace(&mut *self.missing_grant.lock(), missing_grant.clone());
        match (before, missing_grant) {
            (None, Some(cause)) => warn!(cause, "cannot submit extrinsics for the hotkey"),
            (Some(_), None) => info!("the hotkey allows this sidecar to submit extrinsics"),
            _ => {}
        }
        if let Some(ForeignExtrinsic { block, .. }) = foreign {
            self.stop_for(ForeignSignature { block });
        }
    }

    /// Stops signing if another process has already set weights for the mechanism of this request.
    pub(super) fn check_mechanism(&self, request: &Request) {
        let Some(mechanism) = request.weights_mechanism() else { return };
        let now = self.chain.view().block.unwrap_or(0);
        let Some(block) = self.other_weights.lock().block_in(request.netuid(), mechanism, now) else { return };
        if self.foreign.lock().finding().is_none() {
            self.stop_for(ForeignSignature { block });
            self.accept_configured();
        }
    }

    fn stop_for(&self, finding: ForeignSignature) {
        let block = finding.block;
        error!(block, "another process signs with this hotkey on this subnet: this sidecar has stopped signing");
        if let Err(cause) = self.set_finding(Some(finding)) {
            warn!(%cause, "a restart would forget the second signer");
        }
    }
}
