//! Measures a program's warm-up and weight interval, and counts the blocks in which its pod could have worked.
//!
//! The count is stored in the status, so it survives an operator restart. It starts again after a hindrance, because a
//! program that failed to set weights during an outage may not try again until the next epoch.

use std::time::Duration;

use crds::v1alpha1::conditions::reason::PREVIOUS_POD_ACTIVE;
use crds::v1alpha1::{Proof, WalletMode, WatchdogStatus};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;
use sidecar_util::http::{CommitStatus, MechanismStatus, SignerState};
use sidecar_util::{Metagraph, Neuron};

use super::deadline::{blocks_needed_for_weights, is_from_this_pod, latest_start, min_interval};
use super::facts::Facts;
use super::history::History;
use crate::model::conditions::whole_seconds;
use crate::model::revision::Revision;
use crate::model::workload::Kind;
use crate::model::{images, labels, pod_health};
use crate::probes::sidecars::PollResult;
use crate::resources::pod::hash;
use crate::resources::wallet;

/// After this time, assume that the kubelet has restarted a changed sidecar, even if the pod never appeared unready.
const SIDECAR_RESTART_MAX: Duration = Duration::from_mins(1);
/// A check that is this late indicates an outage of the operator or the API server. An operator restart is quicker,
/// unless it has to wait for the leader election Lease.
const OUTAGE_AFTER: Duration = Duration::from_mins(1);

/// Returns the next `status.watchdog`. The caller updates the proof and the deadlines.
pub(super) fn measure(facts: &Facts<'_>, history: &History) -> WatchdogStatus {
    let mut status = facts.workload.status.watchdog.clone().unwrap_or_default();
    let Some(metagraph) = facts.metagraph() else { return status };

    // The metagraph can lag behind this block. Any weights in between were set by the previous pod.
    let block = facts.chain.finalized_block.unwrap_or(metagraph.block);
    let run = facts.live().map(run);
    if status.run != run {
        let has_started = facts.chain.problem.is_none() && facts.live().is_some_and(|pod| has_started(facts, pod));
        status.run = if has_started { run } else { None };
        status.started_block = has_started.then_some(block);
        status.counting_since_block = None;
        status.slowed = false;
    }

    // Restart the count after a missed check, because a sidecar may be unable to sign while the API server is down.
    let missed = status.next_check_time.take_if(|check| facts.now >= check.0);
    if missed.is_some_and(|check| facts.now > check.0 + OUTAGE_AFTER) {
        status.counting_since_block = None;
        status.resumed_time = Some(whole_seconds(facts.now));
    }
    if !matches!(facts.sidecar, PollResult::NotPolled) {
        status.hindrance = hindrance(facts, history).map(str::to_owned);
        count(&mut status, metagraph, block);
    }

    if facts.workload.key.kind == Kind::Validator {
        if let Some(block) = requested_weights(facts) {
            status.started_block = status.started_block.map(|started| started.min(latest_start(block)));
        }
        status.mechanisms = requested_mechanisms(facts, metagraph, status.mechanisms.take());
        let newest = facts.neuron.and_then(|neuron| newest_weights(metagraph, neuron, &status));
        if let Some(sent) = sent_weights(facts, newest) {
            note_weights(&mut status, facts, metagraph, sent);
        }
        if newest > std::mem::replace(&mut status.newest_weights_block, newest) {
            status.slowed = false;
        }
        status.applied_block = applied_weights(facts, &status).or(match &history.working {
            // The block is missing from a restored status, and from one written by an earlier release.
            Some(working) if working.proof == Proof::Weights => status.applied_block.or(newest),
            Some(_) => status.applied_block,
            None => None,
        });
    }
    status.recounted = is_recounted(&status);
    status.slowed |= facts.is_endpoint_slow;
    if let Some(key) = facts.registry.version_key
        && status.version_key.replace(key).is_some_and(|before| before < key)
    {
        status.version_key_block = Some(block);
    }
    status
}

/// Returns a hash that changes whenever different code runs: a new pod, a new sidecar, or a new image behind a tag.
fn run(pod: &Pod) -> String {
    hash(json!([pod.uid(), pod.annotations().get(labels::SIDECAR_CHANGED), images::of(pod)]))
}

/// Returns when the sidecar image was changed in the running pod.
pub(super) fn sidecar_changed(pod: &Pod) -> Option<Timestamp> {
    pod.annotations().get(labels::SIDECAR_CHANGED)?.parse().ok()
}

/// Returns whether the pod is running its current revision. After a sidecar change, the pod looks unchanged until the
/// kubelet has stopped the old sidecar.
fn has_started(facts: &Facts<'_>, pod: &Pod) -> bool {
    let is_ready = pod_health::is_ready(pod);
    let has_restarted = |changed: Timestamp| {
        (is_ready && pod_health::since(pod) > Some(changed)) || facts.now >= changed + SIDECAR_RESTART_MAX
    };
    // A validator can set weights although its probe fails.
    let runs = is_ready || (facts.workload.key.kind == Kind::Validator && pod_health::program_runs(pod));
    runs && sidecar_changed(pod).is_none_or(has_restarted)
}

/// Starts the block count, or restarts it after a hindrance. Among short hindrances, only the first restarts the count,
/// because a busy endpoint can fail briefly in every epoch.
fn count(status: &mut WatchdogStatus, metagraph: &Metagraph, block: u64) {
    if status.hindrance.is_some() {
        status.hindered_since_block.get_or_insert(block);
        return;
    }
    let lasted = status.hindered_since_block.take().map(|since| block.saturating_sub(since));
    if status.counting_since_block.is_none() {
        status.counting_since_block = status.run.as_ref().map(|_| block);
    } else if lasted.is_some_and(|blocks| blocks > min_interval(metagraph) / 8 || !is_recounted(status)) {
        status.counting_since_block = Some(block);
    }
}

fn is_recounted(status: &WatchdogStatus) -> bool {
    status.counting_since_block > status.started_block.max(status.newest_weights_block)
}

/// Returns the block since which the pod could have set weights but has not. `None` during a hindrance.
pub(super) fn silent_since(status: &WatchdogStatus) -> Option<u64> {
    if status.hindrance.is_some() {
        return None;
    }
    Some(status.counting_since_block?.max(status.newest_weights_block.unwrap_or(0)))
}

/// Returns whether the running program has gone without weights for longer than its measured timing explains.
pub(super) fn is_silent(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    let (Some(metagraph), Some(since)) = (facts.metagraph(), silent_since(status)) else { return false };
    status.newest_weights_block.is_some() && metagraph.block > since + blocks_needed_for_weights(metagraph, status)
}

/// Returns the block of the last weights, if the running program has requested weights from its sidecar. Some programs
/// do so immediately after they start, and then wait for a day.
fn requested_weights(facts: &Facts<'_>) -> Option<u64> {
    let (sent, pod) = (facts.sidecar.body()?.submissions.as_ref()?, facts.live()?);
    let started = pod_health::program_started(pod)?.max(sidecar_changed(pod).unwrap_or_default());
    if sent.weights_requested_s? > started.as_second().unsigned_abs() { sent.weights_block } else { None }
}

/// The value for `status.watchdog.mechanisms`. The last report stays valid while the sidecar does not respond.
fn requested_mechanisms(facts: &Facts<'_>, metagraph: &Metagraph, before: Option<Vec<u8>>) -> Option<Vec<u8>> {
    if metagraph.mechanism_count() == 1 || !facts.pod.is_none_or(sidecar_signs) {
        return None;
    }
    match facts.sidecar.body().and_then(|sidecar| sidecar.submissions.as_ref()) {
        Some(submissions) => submissions.weights_mechanisms.clone(),
        None => Some(before.unwrap_or_default()),
    }
}

/// Returns the block of the newest weights in the mechanisms that this validator serves.
fn newest_weights(metagraph: &Metagraph, neuron: &Neuron, status: &WatchdogStatus) -> Option<u64> {
    let used: Vec<_> = metagraph.mechanisms_of(neuron).filter(|values| values.has_set_weights).collect();
    let own = used.iter().filter(|values| status.serves(values.mechanism)).map(|values| values.last_update).max();
    if own.is_some() || used.is_empty() {
        return own;
    }
    // The validator has not requested any weights yet. Weights that are older than the pod may be from its predecessor.
    let earlier = used.iter().map(|values| values.last_update).filter(|block| !is_from_this_pod(status, Some(*block)));
    status.newest_weights_block.or(earlier.max())
}

/// What the sidecar reports about the mechanisms that this validator serves.
fn own_mechanisms<'a>(facts: &Facts<'a>, status: &WatchdogStatus) -> impl Iterator<Item = &'a MechanismStatus> {
    let all = facts.sidecar.body().into_iter().flat_map(|sidecar| &sidecar.mechanisms);
    all.filter(|one| status.serves(one.mechanism))
}

/// Returns the running pod's lost weight commits. Mechanisms without emissions are ignored, because a loss there costs
/// nothing.
fn lost_commits<'a>(facts: &Facts<'a>, status: &WatchdogStatus) -> Vec<&'a CommitStatus> {
    let is_paid = |mechanism| facts.metagraph().is_none_or(|metagraph| metagraph.pays_mechanism(mechanism));
    let lost =
        own_mechanisms(facts, status).filter(|one| is_paid(one.mechanism)).filter_map(|one| one.lost_commit.as_ref());
    lost.filter(|commit| is_from_this_pod(status, Some(commit.block))).collect()
}

/// Returns the block of the newest weights that this workload has sent. The chain cannot distinguish them from those of
/// a pod that is cut off, but a sidecar that signs can.
fn sent_weights(facts: &Facts<'_>, newest: Option<u64>) -> Option<u64> {
    if !sidecar_signs(facts.pod?) {
        return newest;
    }
    let sent = facts.sidecar.body()?.submissions.as_ref().and_then(|submissions| submissions.weights_block);
    sent.or(newest)
}

/// Updates the measured warm-up or weight interval with the weights that were sent in block `sent`.
fn note_weights(status: &mut WatchdogStatus, facts: &Facts<'_>, metagraph: &Metagraph, sent: u64) {
    // A status written by an earlier release lacks `sent_block`.
    let before = status.sent_block.replace(sent).or(status.newest_weights_block).unwrap_or(0);
    let (Some(started), true) = (status.started_block, sent > before) else { return };
    // A duration that includes a hindrance is too long, but is still better than no measurement.
    let was_hindered = status.hindrance.is_some()
        || status.counting_since_block > Some(before.max(started + min_interval(metagraph) / 8));
    if started <= before {
        let gap = sent - before;
        status.interval_blocks = Some(match status.interval_blocks {
            None => gap,
            Some(usual) if was_hindered && gap > usual => usual,
            // One short gap, such as between two mechanisms, must not hide the long ones.
            Some(usual) => gap.max(usual - usual / 4),
        });
    }
    // A sidecar change does not restart the program, so there is no warm-up to measure after one.
    let are_first = is_from_this_pod(status, Some(sent))
        && !is_from_this_pod(status, Some(before))
        && facts.live().and_then(sidecar_changed).is_none();
    if are_first && !(was_hindered && status.warm_up_blocks.is_some()) {
        let measured = (sent - started).min(metagraph.limits.activity_cutoff);
        // One quick start, such as with a warm cache, must not hide the slow ones.
        status.warm_up_blocks = Some(measured.max(status.warm_up_blocks.unwrap_or(0) / 2));
    }
}

/// Returns the external cause that prevents the workload from working, if any. Causes that may be the pod's own fault
/// do not count.
fn hindrance(facts: &Facts<'_>, history: &History) -> Option<&'static str> {
    if facts.chain.problem.is_some() {
        return Some("the operator cannot read the chain");
    }
    let is_validator = facts.workload.key.kind == Kind::Validator;
    let Some(neuron) = facts.neuron else { return Some("the hotkey is not registered") };
    if is_validator && !neuron.validator_permit {
        return Some("the hotkey has no validator permit");
    }

    let (sidecar, pod) = facts.sidecar.body().zip(facts.pod)?;
    let signer = sidecar.signer.as_ref().map(|signer| signer.state);
    let needs_signer = is_validator && sidecar_signs(pod);
    let submissions = sidecar.submissions.clone().unwrap_or_default();
    let image = Revision::of(pod).shared.sidecar;
    let is_new = history.working.as_ref().is_some_and(|working| working.revision().shared.sidecar != image);
    let has_rival = sidecar.signer.as_ref().is_some_and(|signer| signer.reason == PREVIOUS_POD_ACTIVE);
    match signer {
        _ if has_rival => Some("the previous pod is still setting weights"),
        Some(SignerState::ForeignSigner) if needs_signer => Some("another process signs with the hotkey"),
        Some(SignerState::Starting | SignerState::Waiting) if needs_signer => {
            Some("the sidecar is waiting for its Lease")
        }
        _ if needs_signer && submissions.fee_unpaid => Some("the account cannot pay the fee"),
        // The remaining causes could be the fault of a new sidecar, so they do not excuse it.
        _ if is_new => None,
        _ if !sidecar.chain.synced => Some("the sidecar cannot read the chain"),
        _ if !needs_signer => None,
        _ if submissions.unsupported.is_some() => Some("the sidecar does not support the chain's runtime"),
        Some(SignerState::Held) => None,
        _ => Some("the sidecar cannot sign"),
    }
}

fn sidecar_signs(pod: &Pod) -> bool {
    wallet::mode_of(pod) != Some(WalletMode::Mounted)
}

/// Whether the sidecar of the running pod has sent weights itself.
pub(super) fn has_sent_weights(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    is_from_this_pod(status, facts.sidecar.body().and_then(|sidecar| sidecar.submissions.as_ref()?.weights_block))
}

/// Returns the block of the running pod's newest weights that the chain has applied. The metagraph cannot distinguish
/// them from a weight commit or from another program's weights, so the sidecar must confirm them, as far as its version
/// supports that.
pub(super) fn applied_weights(facts: &Facts<'_>, status: &WatchdogStatus) -> Option<u64> {
    let (sidecar, pod) = facts.sidecar.body().zip(facts.pod)?;
    let sent = sidecar.submissions.as_ref().and_then(|submissions| submissions.weights_block);
    if !is_from_this_pod(status, status.newest_weights_block)
        || (sidecar_signs(pod) && sent.is_some() && !is_from_this_pod(status, sent))
    {
        return None;
    }
    if sidecar.mechanisms.is_empty() {
        return status.newest_weights_block;
    }
    own_mechanisms(facts, status)
        .filter_map(|one| one.applied_block)
        .max()
        .filter(|block| is_from_this_pod(status, Some(*block)))
}

/// Returns the running pod's weight commits that the chain has rejected. An earlier outage does not excuse them,
/// because an outage does not change a commit's content.
fn rejected_commits<'a>(facts: &Facts<'a>, status: &WatchdogStatus) -> Vec<&'a CommitStatus> {
    if status.hindrance.is_some() {
        return Vec::new();
    }
    lost_commits(facts, status).into_iter().filter(|commit| commit.rejected).collect()
}

/// Returns why the chain rejected a weight commit of the running pod.
pub(super) fn rejected_commit<'a>(facts: &Facts<'a>, status: &WatchdogStatus) -> Option<&'a str> {
    rejected_commits(facts, status).first()?.problem.as_deref()
}

/// Returns whether a weight commit of the running pod has expired, or was lost for another reason unrelated to its
/// content.
pub(super) fn has_expired_commit(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    lost_commits(facts, status).iter().any(|commit| !commit.rejected)
}

/// Returns whether the subnet has raised its version key since this validator's weights were last applied.
pub(super) fn is_version_key_raised(status: &WatchdogStatus) -> bool {
    status.version_key_block.is_some() && status.version_key_block >= status.applied_block
}

/// Returns whether the chain has rejected the version key of the running pod.
pub(super) fn is_version_refused(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    let refused = facts.sidecar.body().and_then(|sidecar| sidecar.submissions.as_ref()?.version_refused_s);
    let created = facts.pod.and_then(pod_health::created).map(|time| time.as_second().unsigned_abs());
    let has_old_key = |commit: &CommitStatus| match &commit.reason {
        Some(reason) => reason == "IncorrectWeightVersionKey",
        // The sidecar could not read the cause, or is too old to report it.
        None => is_version_key_raised(status),
    };
    refused > created || rejected_commits(facts, status).into_iter().any(has_old_key)
}
