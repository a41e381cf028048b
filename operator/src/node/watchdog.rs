//! Counts the blocks in which a pod could have worked, and computes its deadline. Pure.
//!
//! The count is in the status, so it survives a restart of the operator. It starts again after a hindrance, because a program
//! that failed to set weights during an outage may try again only in the next epoch. `plan/trial.rs` acts on the result.

use std::time::Duration;

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::{AxonExposure, Proof, WalletMode, WatchdogStatus};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;
use sidecar_util::http::SignerState;
use sidecar_util::{Metagraph, Neuron};

use crate::model::node::{Kind, NodeObject};
use crate::model::{images, labels, pod_health};
use crate::node::observe::{Observed, Reservation};
use crate::node::plan::{BlockedReason, blocked_reason};
use crate::node::status::neuron;
use crate::probes::sidecars::PollResult;
use crate::resources::last_good::LastGood;
use crate::resources::pod::{Revision, hash};
use crate::resources::wallet;
use crate::rollout::canary::{Health, Standing};

/// Weights this close to the start of a pod can be those of the previous pod: the operator reads final blocks only.
const IN_FLIGHT_BLOCKS: u64 = 5;
/// Time for the axon of a miner: 15 minutes of the public chain, as for a pod that does not become ready.
const AXON_BLOCKS: u64 = 75;
/// The kubelet has restarted a changed sidecar after this time, even if the pod never looked unready.
const SIDECAR_RESTART_MAX: Duration = Duration::from_mins(1);

/// The next `status.watchdog`.
pub(crate) fn status(node: &NodeObject, observed: &Observed, now: Timestamp) -> Option<WatchdogStatus> {
    let Some(metagraph) = observed.chain.metagraph.as_deref() else { return node.status.watchdog.clone() };
    let mut status = node.status.watchdog.clone().unwrap_or_default();
    let pod = observed.pod.as_ref().filter(|pod| pod.metadata.deletion_timestamp.is_none());

    let run = pod.map(run);
    if status.run != run {
        let has_started = observed.chain.problem.is_none() && pod.is_some_and(|pod| has_started(pod, now));
        status.run = run.filter(|_| has_started);
        status.started_block = has_started.then_some(metagraph.block);
        (status.counting_since_block, status.recounted) = (None, false);
    }

    if !matches!(observed.sidecar, PollResult::NotPolled) {
        status.hindrance = hindrance(node, observed).map(str::to_owned);
        count(&mut status, metagraph);
    }
    if node.key.kind == Kind::Validator {
        note_weights(&mut status, neuron(node, observed).and_then(|neuron| newest_weights(metagraph, neuron)));
    }

    let record = observed.last_good.as_ref().zip(pod).filter(|(record, pod)| record.is_of(pod));
    status.proof = record.map(|(record, _)| record.proof);
    status.deadline_block = deadline(node, observed, metagraph, &status);
    (status != WatchdogStatus::default()).then_some(status)
}

/// Changes whenever other code runs: with the pod, its sidecar, or the image behind a tag.
fn run(pod: &Pod) -> String {
    hash(json!([pod.uid(), pod.annotations().get(labels::SIDECAR_CHANGED), images::of(pod)]))
}

/// Time at which the sidecar got another image.
pub(crate) fn sidecar_changed(pod: &Pod) -> Option<Timestamp> {
    pod.annotations().get(labels::SIDECAR_CHANGED)?.parse().ok()
}

/// Until the kubelet has stopped the old sidecar, the pod is as ready as before.
fn has_started(pod: &Pod, now: Timestamp) -> bool {
    let has_restarted =
        |changed: Timestamp| pod_health::since(pod) > Some(changed) || now >= changed + SIDECAR_RESTART_MAX;
    pod_health::is_ready(pod) && sidecar_changed(pod).is_none_or(has_restarted)
}

/// A busy endpoint can fail for moments in each epoch. So of the short hindrances, only the first one starts the count again.
fn count(status: &mut WatchdogStatus, metagraph: &Metagraph) {
    if status.hindrance.is_some() {
        status.hindered_since_block.get_or_insert(metagraph.block);
        return;
    }
    let lasted = status.hindered_since_block.take().map(|since| metagraph.block.saturating_sub(since));
    if status.counting_since_block.is_none() {
        status.counting_since_block = status.run.as_ref().map(|_| metagraph.block);
    } else if lasted.is_some_and(|blocks| blocks > period(metagraph) / 8 || !status.recounted) {
        (status.counting_since_block, status.recounted) = (Some(metagraph.block), true);
    }
}

fn newest_weights(metagraph: &Metagraph, neuron: &Neuron) -> Option<u64> {
    metagraph.mechanisms_of(neuron).filter(|values| values.has_set_weights).map(|values| values.last_update).max()
}

fn note_weights(status: &mut WatchdogStatus, newest: Option<u64>) {
    let before = std::mem::replace(&mut status.newest_weights_block, newest);
    let Some(newest) = newest.filter(|newest| Some(*newest) > before) else { return };
    let was_hindered = std::mem::take(&mut status.recounted) || status.hindrance.is_some();
    let Some(before) = before.filter(|before| status.started_block.is_some_and(|started| started <= *before)) else {
        return;
    };
    let gap = newest - before;
    status.interval_blocks = Some(match status.interval_blocks {
        None => gap,
        Some(usual) if was_hindered && gap > usual => usual,
        // One short gap, such as between two mechanisms, must not hide the long ones.
        Some(usual) => gap.max(usual - usual / 4),
    });
}

/// What keeps the node from working, unless its pod is to blame.
fn hindrance(node: &NodeObject, observed: &Observed) -> Option<&'static str> {
    if observed.chain.problem.is_some() {
        return Some("the operator cannot read the chain");
    }
    let mut of_network =
        observed.network.iter().flat_map(|network| &network.status).flat_map(|status| &status.conditions);
    if of_network.any(|condition| condition.type_ == c::ENDPOINT_SUFFICIENT && condition.status == "False") {
        return Some("calls wait for the rate limit of the endpoint");
    }
    let Some(neuron) = neuron(node, observed) else { return Some("the hotkey is not registered") };
    if node.key.kind == Kind::Validator && !neuron.validator_permit {
        return Some("the hotkey has no validator permit");
    }

    let (sidecar, pod) = observed.sidecar.body().zip(observed.pod.as_ref())?;
    let signer = sidecar.signer.as_ref().map(|signer| signer.state);
    let needs_signer = node.key.kind == Kind::Validator && wallet::mode_of(pod) != Some(WalletMode::Mounted);
    let submissions = sidecar.submissions.clone().unwrap_or_default();
    let is_new =
        observed.last_good.as_ref().is_some_and(|record| Revision::of(&record.pod).image != Revision::of(pod).image);
    match signer {
        Some(SignerState::ForeignSigner) if needs_signer => Some("another process signs with the hotkey"),
        Some(SignerState::Starting | SignerState::Waiting) if needs_signer => Some("the sidecar waits for its Lease"),
        _ if needs_signer && submissions.fee_unpaid => Some("the account cannot pay the fee"),
        // The rest can be faults of a new sidecar.
        _ if is_new => None,
        _ if !sidecar.chain.synced => Some("the sidecar cannot read the chain"),
        _ if !needs_signer => None,
        _ if submissions.unsupported.is_some() => Some("the sidecar does not support the runtime of the chain"),
        Some(SignerState::Held) => None,
        _ => Some("the sidecar cannot sign"),
    }
}

/// What a changed pod must show: as much as the last working one, if the node still can.
pub(crate) fn required_proof(node: &NodeObject, observed: &Observed) -> Proof {
    let proof = observed.last_good.as_ref().map(|record| record.proof).unwrap_or_default();
    let is_possible = match proof {
        Proof::Weights => neuron(node, observed).is_some_and(|neuron| neuron.validator_permit),
        Proof::Axon => node.spec.axon.exposure != AxonExposure::None,
        Proof::Ready => true,
    };
    if is_possible && node.spec.watchdog.trial_epochs != Some(0) { proof } else { Proof::Ready }
}

/// Whether weights or a commit in this block are those of the running pod.
fn is_own(status: &WatchdogStatus, block: Option<u64>) -> bool {
    status.started_block.is_some_and(|started| block > Some(started + IN_FLIGHT_BLOCKS))
}

/// Whether the chain has applied weights of the running pod. The metagraph does not tell them from a commit, so the sidecar must
/// confirm them. One of an earlier release reports no mechanisms.
pub(crate) fn has_set_weights(observed: &Observed, status: &WatchdogStatus) -> bool {
    let are_applied = observed.sidecar.body().is_some_and(|sidecar| {
        sidecar.mechanisms.is_empty() || sidecar.mechanisms.iter().any(|one| is_own(status, one.applied_block))
    });
    are_applied && is_own(status, status.newest_weights_block)
}

/// Why the chain has rejected a commit of the running pod. An earlier outage is no excuse, because it does not change a commit.
pub(crate) fn rejected_commit<'a>(observed: &'a Observed, status: &WatchdogStatus) -> Option<&'a str> {
    let sidecar = observed.sidecar.body().filter(|_| status.hindrance.is_none())?;
    let mut lost = sidecar.mechanisms.iter().filter_map(|one| one.lost_commit.as_ref());
    lost.find(|commit| commit.rejected && is_own(status, Some(commit.block)))?.problem.as_deref()
}

/// Blocks in which a validator can set weights once: an epoch, unless the rate limit is longer.
pub(crate) fn period(metagraph: &Metagraph) -> u64 {
    u64::from(metagraph.tempo).max(metagraph.limits.weights_rate_limit)
}

/// Blocks after which weights are overdue. Half an interval is left for inclusion and finality. Then a validator that sets
/// weights in each epoch is back before it misses a second one.
pub(crate) fn overdue_after(metagraph: &Metagraph, status: &WatchdogStatus) -> u64 {
    let usual = status.interval_blocks.map_or(metagraph.limits.activity_cutoff / 2, |interval| interval * 3 / 2);
    usual.max(period(metagraph) * 3 / 2)
}

/// Whether the last weights are older than the validator's habit explains.
pub(crate) fn is_overdue(metagraph: &Metagraph, status: &WatchdogStatus) -> bool {
    status.newest_weights_block.is_none_or(|newest| metagraph.block > newest + overdue_after(metagraph, status))
}

/// Whether the pod must still do more than be ready, and the last working pod returns otherwise.
pub(crate) fn awaits_work(node: &NodeObject, observed: &Observed) -> bool {
    let is_new = observed.last_good.as_ref().zip(observed.pod.as_ref()).is_some_and(|(record, pod)| !record.is_of(pod));
    is_new && required_proof(node, observed) != Proof::Ready
}

/// Whether a pod can follow the running one.
pub(crate) fn may_replace(node: &NodeObject, observed: &Observed) -> bool {
    match blocked_reason(node, observed) {
        None => true,
        // The Secret that cannot be read can be the one of the last working pod.
        Some(BlockedReason::Invalid { reason: reason::INVALID_FIELD, .. }) => {
            may_restore(node, observed) && matches!(observed.hotkey, Some(Ok(_)))
        }
        Some(_) => false,
    }
}

/// Whether the last working pod may run in place of an invalid spec.
pub(crate) fn may_restore(node: &NodeObject, observed: &Observed) -> bool {
    let is_wanted = !node.spec.suspend && !node.spec.paused;
    is_wanted && observed.reservation == Reservation::Held && observed.last_good.is_some()
}

/// The node as a canary of shared changes.
pub(crate) fn standing(node: &NodeObject, observed: &Observed, now: Timestamp) -> Standing {
    let (record, required) = (observed.last_good.as_ref(), required_proof(node, observed));
    let sets_weights = || {
        let status = status(node, observed, now).filter(|status| status.hindrance.is_none());
        observed.chain.metagraph.as_ref().zip(status).is_some_and(|(metagraph, status)| !is_overdue(metagraph, &status))
    };
    Standing {
        running: observed.pod.as_ref().map(|pod| Revision::of(pod).shared()).unwrap_or_default(),
        proven: record.map(|record| (Revision::of(&record.pod).shared(), record.proof)),
        failed: record.and_then(LastGood::shared_failure),
        required,
        // Right after its start, the operator has yet to read the chain.
        is_judged: !node.spec.paused && (observed.chain.problem.is_none() || !observed.chain.attempted),
        health: match observed.pod.as_ref().filter(|pod| pod_health::is_ready(pod)) {
            None => Health::Down,
            Some(_) if observed.chain.problem.is_none() && (required != Proof::Weights || sets_weights()) => {
                Health::Works
            }
            Some(_) => Health::Idle,
        },
    }
}

fn deadline(node: &NodeObject, observed: &Observed, metagraph: &Metagraph, status: &WatchdogStatus) -> Option<u64> {
    let since = status
        .counting_since_block
        .filter(|_| status.hindrance.is_none())?
        .max(status.newest_weights_block.unwrap_or(0));
    let epochs = |epochs: u32| u64::from(epochs) * period(metagraph) + period(metagraph) / 2;
    let spec = &node.spec.watchdog;
    let blocks = match node.key.kind {
        // A restart would start the trial again.
        Kind::Validator if awaits_work(node, observed) => {
            spec.trial_epochs.map_or_else(|| overdue_after(metagraph, status), epochs)
        }
        Kind::Miner if awaits_work(node, observed) => spec.trial_epochs.map_or(AXON_BLOCKS, epochs),
        Kind::Validator => epochs(spec.restart_after_epochs?),
        Kind::Miner => return None,
    };
    may_replace(node, observed).then_some(since + blocks)
}
