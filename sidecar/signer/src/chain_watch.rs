//! Watches the chain while this process holds the lease, to detect a second signer on the subnet and to check a
//! delegate's permission.

use std::sync::atomic::Ordering;
use std::time::Duration;

use sidecar_metagraph::extrinsics::{Authority, ForeignExtrinsic, NeuronPart, Request, SubnetCheck, Watched};
use sidecar_util::Metagraph;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use super::guard::Permit;
use super::pause::SubnetTime;
use super::{ForeignSignature, Refusal, Running, Signer};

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
            if view.has_found_subnet() {
                self.turn_stop_into_pause(view.roles().map(AsRef::as_ref));
            }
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
        for ForeignExtrinsic { block, part } in foreign.into_iter().rev() {
            self.give_way(part, block);
        }
    }

    /// Returns the current block, with the subnet's limits from the last metagraph that could be read.
    pub(super) fn subnet_time(&self) -> SubnetTime {
        let view = self.chain.view();
        let metagraph = view.metagraph.as_ref().or(view.roles());
        SubnetTime {
            netuid: self.network.borrow().netuid,
            block: view.finalized_block.max(view.block).unwrap_or(0),
            tempo: metagraph.map_or(0, |metagraph| metagraph.tempo.into()),
            activity_cutoff: metagraph.map_or(0, |metagraph| metagraph.limits.activity_cutoff),
        }
    }

    /// Checks that no other process is competing for the part of the neuron that this request changes.
    pub(super) fn check_pause(&self, request: &Request) -> Result<(), Refusal> {
        let Some(part) = NeuronPart::of_request(request) else { return Ok(()) };
        let time = self.subnet_time();
        // Weights in a mechanism that this validator did not serve become a conflict with this request.
        let other = match part {
            NeuronPart::Weights(mechanism) => self.other_weights.lock().block_in(time.netuid, mechanism, time.block),
            NeuronPart::Axon | NeuronPart::Commitment => None,
        };
        if let Some(block) = other
            && (self.is_strict || time.pause(part, block).is_some())
        {
            self.give_way(part, block);
            self.accept_configured();
        }
        self.pauses.lock().admit(time, part).map_err(Refusal::Paused)
    }

    /// Pauses or stops, because another process has changed `part` in `block`.
    fn give_way(&self, part: NeuronPart, block: u64) {
        if !self.is_strict {
            warn!(block, ?part, "another process signs with this hotkey on this subnet");
            let time = self.subnet_time();
            self.pauses.lock().add(time, part, block);
        } else if self.foreign.lock().finding().is_none_or(|finding| finding.block < block) {
            self.stop_for(ForeignSignature { block });
        }
    }

    /// Ends a stop that an earlier release or a strict sidecar has stored. The stop does not say what the other process
    /// changed, so only weights from the same block are paused.
    fn turn_stop_into_pause(&self, metagraph: Option<&Metagraph>) {
        if self.is_strict {
            return;
        }
        let Some(ForeignSignature { block }) = self.foreign.lock().finding() else { return };
        if let Some(metagraph) = metagraph
            && let Some(own) = metagraph.by_hotkey(&self.hotkey())
        {
            for values in metagraph.mechanisms_of(own).filter(|values| values.last_update == block) {
                self.give_way(NeuronPart::Weights(values.mechanism), block);
            }
        }
        info!(block, "a second signer no longer stops this sidecar");
        if let Err(cause) = self.set_finding(None) {
            warn!(%cause, "cannot remove the stored stop");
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
