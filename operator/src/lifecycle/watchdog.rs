//! Measures a program's warm-up and weight interval, and counts the blocks in which its pod could have worked.
//!
//! The count is stored in the status, so it survives an operator restart. It starts again after a *hindrance*: an
//! external problem such as a chain outage. A program that failed to set weights during an outage may not try again
//! until the next epoch.

use std::time::Duration;

use crds::v1alpha1::conditions::reason::PREVIOUS_POD_ACTIVE;
use crds::v1alpha1::{Proof, WalletMode, WatchdogStatus};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde_json::json;
use sidecar_util::http::{CommitStatus, MechanismStatus, SignerState};
use sidecar_util::{Metagraph, Neuron};

use super::deadline::{blocks_needed_for_weights, is_from_this_pod, latest_start, min_interval};
use super::facts::Facts;
use super::history::History;
use super::known::latest;
use crate::model::conditions::whole_seconds;
use crate::model::revision::Revision;
use crate::model::workload::Kind;
use crate::model::{images, labels, pod_health};
use crate::probes::sidecars::PollResult;
use crate::resources::pod::hash;
use crate::resources::wallet;

/// After this time, assume that the kubelet has restarted a changed sidecar, even if the pod never appeared unready.
const SIDECAR_RESTART_MAX: Duration = Duration::from_mins(1);
/// How late a scheduled check of the pod must be to indicate an outage of the operator or the API server. An operator
/// restart is quicker, unless it has to wait for the leader election Lease.
const OUTAGE_AFTER: Duration = Duration::from_mins(1);

/// Returns the next `status.watchdog`. The caller fills in whether the pod works, and its deadlines.
///
/// 1. Start again if different code is running.
/// 2. Restart the count if the operator has missed a check.
/// 3. Pause or resume the count, depending on whether there is an external problem.
/// 4. Record a validator's new weights.
/// 5. Record rate limiting, and a raised version key.
pub(super) fn measure(facts: &Facts<'_>, history: &History) -> WatchdogStatus {
    let mut status = facts.workload.status.watchdog.clone().unwrap_or_default();
    let Some(metagraph) = facts.metagraph() else { return status };

    // The metagraph can lag behind this block. Any weights in between were set by the previous pod.
    let block = facts.chain.finalized_block.unwrap_or(metagraph.block);

    track_run(&mut status, facts, block);
    track_checks(&mut status, facts.now);
    if !matches!(facts.sidecar, PollResult::NotPolled) {
        status.hindrance = hindrance(facts, history).map(str::to_owned);
        count(&mut status, metagraph, block);
    }
    // The pod cannot work while its Kubernetes node reboots, and its program starts afresh afterwards.
    if facts.is_lost {
        status.counting_since_block = None;
    }
    if facts.workload.key.kind == Kind::Validator {
        track_weights(&mut status, facts, history, metagraph);
    }
    status.recounted = is_recounted(&status);

    if facts.is_endpoint_slow {
        status.slowed = true;
    }
    if let Some(key) = facts.registry.version_key {
        if status.version_key.is_some_and(|before| before < key) {
            status.version_key_block = Some(block);
        }
        status.version_key = Some(key);
    }
    status
}

/// Resets the count of blocks in which the pod could have worked when different code is running, and records the block
/// at which that code started.
fn track_run(status: &mut WatchdogStatus, facts: &Facts<'_>, block: u64) {
    let current = facts.live().map(run);
    if status.run == current {
        return;
    }
    if let Some(pod) = facts.live()
        && facts.chain.problem.is_none()
        && has_started(facts, pod)
    {
        status.run = current;
        status.started_block = Some(block);
    } else {
        status.run = None;
        status.started_block = None;
    }
    status.counting_since_block = None;
    status.slowed = false;
}

/// Clears the time of the next check once it is due. If the check is very late, the API server may have been down and
/// the sidecar unable to sign, so the count of blocks towards the pod's deadline restarts.
fn track_checks(status: &mut WatchdogStatus, now: Timestamp) {
    let Some(Time(due)) = status.next_check_time else { return };
    if now >= due {
        status.next_check_time = None;
    }
    if now > due + OUTAGE_AFTER {
        status.counting_since_block = None;
        status.resumed_time = Some(whole_seconds(now));
    }
}

/// Records a validator's newest weights, its timing, and the newest weights that the chain has applied.
fn track_weights(status: &mut WatchdogStatus, facts: &Facts<'_>, history: &History, metagraph: &Metagraph) {
    // The pod may have set weights before the operator noticed that it had started.
    if let Some(requested) = requested_weights(facts)
        && let Some(started) = status.started_block
    {
        status.started_block = Some(started.min(latest_start(requested)));
    }
    status.mechanisms = requested_mechanisms(facts, metagraph, status.mechanisms.take());

    let newest = facts.neuron.and_then(|neuron| newest_weights(metagraph, neuron, status));
    if let Some(sent) = sent_weights(facts, newest) {
        note_weights(status, facts, metagraph, sent);
    }

    // Deadlines are doubled after rate limiting, until the validator sets weights again.
    let has_new_weights = match (newest, status.newest_weights_block) {
        (Some(newest), Some(before)) => newest > before,
        (Some(_), None) => true,
        (None, _) => false,
    };
    if has_new_weights {
        status.slowed = false;
    }
    status.newest_weights_block = newest;

    if let Some(applied) = applied_weights(facts, status) {
        status.applied_block = Some(applied);
        return;
    }
    let Some(working) = &history.working else {
        status.applied_block = None;
        return;
    };
    // The block is missing from a restored status.
    if working.proof == Proof::Weights && status.applied_block.is_none() {
        status.applied_block = newest;
    }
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
    // A validator can set weights although its probe fails.
    let is_running_validator = facts.workload.key.kind == Kind::Validator && pod_health::program_runs(pod);
    if !is_ready && !is_running_validator {
        return false;
    }

    let Some(changed) = sidecar_changed(pod) else { return true };
    let is_ready_again = is_ready && pod_health::since(pod).is_some_and(|since| since > changed);
    is_ready_again || facts.now >= changed + SIDECAR_RESTART_MAX
}

/// Starts counting the blocks in which the pod could have worked, or restarts the count when an external problem has
/// ended. Among short problems, only the first restarts the count, because a busy endpoint can fail briefly in every
/// epoch.
fn count(status: &mut WatchdogStatus, metagraph: &Metagraph, block: u64) {
    if status.hindrance.is_some() {
        status.hindered_since_block.get_or_insert(block);
        return;
    }
    let hindered_since = status.hindered_since_block.take();

    if status.counting_since_block.is_none() {
        if status.run.is_some() {
            status.counting_since_block = Some(block);
        }
        return;
    }

    let Some(since) = hindered_since else { return };
    let was_long = block.saturating_sub(since) > min_interval(metagraph) / 8;
    if was_long || !is_recounted(status) {
        status.counting_since_block = Some(block);
    }
}

/// Returns whether the count of blocks towards the pod's deadline began later than both the pod's start and its last
/// weights, as happens after an external problem.
fn is_recounted(status: &WatchdogStatus) -> bool {
    let Some(since) = status.counting_since_block else { return false };
    match latest([status.started_block, status.newest_weights_block]) {
        Some(block) => since > block,
        None => true,
    }
}

/// Returns the block since which the pod could have set weights but has not. `None` during an external problem.
pub(super) fn silent_since(status: &WatchdogStatus) -> Option<u64> {
    if status.hindrance.is_some() {
        return None;
    }
    Some(status.counting_since_block?.max(status.newest_weights_block.unwrap_or(0)))
}

/// Returns whether the running program has gone without weights for longer than its measured timing explains.
pub(super) fn is_silent(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    let Some(metagraph) = facts.metagraph() else { return false };
    let Some(since) = silent_since(status) else { return false };
    status.newest_weights_block.is_some() && metagraph.block > since + blocks_needed_for_weights(metagraph, status)
}

/// Returns the block of the last weights, if the running program has requested weights from its sidecar. Some programs
/// do so immediately after they start, and then wait for a day.
fn requested_weights(facts: &Facts<'_>) -> Option<u64> {
    let submissions = facts.submissions()?;
    let pod = facts.live()?;
    let started = pod_health::program_started(pod)?.max(sidecar_changed(pod).unwrap_or_default());
    let is_from_this_run = submissions.weights_requested_s? > started.as_second().unsigned_abs();
    if is_from_this_run { submissions.weights_block } else { None }
}

/// Returns the mechanisms for which the validator has requested weights, or `None` if all mechanisms count as its own.
/// The last report stays valid while the sidecar does not respond.
fn requested_mechanisms(facts: &Facts<'_>, metagraph: &Metagraph, before: Option<Vec<u8>>) -> Option<Vec<u8>> {
    if metagraph.mechanism_count() == 1 {
        return None;
    }
    // A program that signs for itself does not tell the sidecar about its weights.
    if let Some(pod) = facts.pod
        && !sidecar_signs(pod)
    {
        return None;
    }
    match facts.submissions() {
        Some(submissions) => submissions.weights_mechanisms.clone(),
        None => Some(before.unwrap_or_default()),
    }
}

/// Returns the block of the newest weights in the mechanisms that this validator serves.
fn newest_weights(metagraph: &Metagraph, neuron: &Neuron, status: &WatchdogStatus) -> Option<u64> {
    let mut own = Vec::new();
    let mut before_this_pod = Vec::new();
    let mut has_any_weights = false;
    for values in metagraph.mechanisms_of(neuron) {
        if !values.has_set_weights {
            continue;
        }
        has_any_weights = true;
        if status.serves(values.mechanism) {
            own.push(values.last_update);
        } else if !is_from_this_pod(status, Some(values.last_update)) {
            before_this_pod.push(values.last_update);
        }
    }
    if !has_any_weights {
        return None;
    }
    if !own.is_empty() {
        return own.into_iter().max();
    }
    // The validator has not requested any weights yet. Weights that are older than the pod may be from its predecessor.
    status.newest_weights_block.or(before_this_pod.into_iter().max())
}

/// Returns what the sidecar reports about the mechanisms that this validator serves.
fn own_mechanisms<'a>(facts: &Facts<'a>, status: &WatchdogStatus) -> impl Iterator<Item = &'a MechanismStatus> {
    let all = facts.sidecar.body().into_iter().flat_map(|sidecar| &sidecar.mechanisms);
    all.filter(|one| status.serves(one.mechanism))
}

/// Returns the running pod's weight commits that the chain will never apply. Mechanisms without emissions are ignored,
/// because a loss there costs nothing.
fn lost_commits<'a>(facts: &Facts<'a>, status: &WatchdogStatus) -> Vec<&'a CommitStatus> {
    let mut lost = Vec::new();
    for one in own_mechanisms(facts, status) {
        let Some(commit) = &one.lost_commit else { continue };
        let is_paid = facts.metagraph().is_none_or(|metagraph| metagraph.pays_mechanism(one.mechanism));
        if is_paid && is_from_this_pod(status, Some(commit.block)) {
            lost.push(commit);
        }
    }
    lost
}

/// Returns the block of the newest weights that this workload has sent. `newest` is the block that the chain shows,
/// which may be from an old pod on an unreachable Kubernetes node, so the sidecar's own report is preferred.
fn sent_weights(facts: &Facts<'_>, newest: Option<u64>) -> Option<u64> {
    if !sidecar_signs(facts.pod?) {
        return newest;
    }
    // Wait for the sidecar to respond, instead of measuring weights that may not be its own.
    facts.sidecar.body()?;
    facts.weights_block().or(newest)
}

/// Updates the measured warm-up or weight interval with the weights that were sent in block `sent`.
fn note_weights(status: &mut WatchdogStatus, facts: &Facts<'_>, metagraph: &Metagraph, sent: u64) {
    let before = status.sent_block.unwrap_or(0);
    status.sent_block = Some(sent);
    let Some(started) = status.started_block else { return };
    if sent <= before {
        return;
    }

    // A duration that includes an external problem is too long, but is still better than no measurement.
    let undisturbed_until = before.max(started + min_interval(metagraph) / 8);
    let was_recounted = status.counting_since_block.is_some_and(|since| since > undisturbed_until);
    let was_hindered = status.hindrance.is_some() || was_recounted;

    if started <= before {
        let gap = sent - before;
        status.interval_blocks = Some(match status.interval_blocks {
            None => gap,
            Some(usual) if was_hindered && gap > usual => usual,
            // One short gap, such as between two mechanisms, must not hide the long ones.
            Some(usual) => gap.max(usual - usual / 4),
        });
    }

    let are_first_weights = is_from_this_pod(status, Some(sent)) && !is_from_this_pod(status, Some(before));
    // A sidecar change does not restart the program, so it is not followed by a warm-up.
    let has_sidecar_changed = facts.live().and_then(sidecar_changed).is_some();
    let has_better_measurement = was_hindered && status.warm_up_blocks.is_some();
    if are_first_weights && !has_sidecar_changed && !has_better_measurement {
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

    let sidecar = facts.sidecar.body()?;
    let pod = facts.pod?;
    if let Some(signer) = &sidecar.signer
        && signer.reason == PREVIOUS_POD_ACTIVE
    {
        return Some("the previous pod is still setting weights");
    }

    let needs_signer = is_validator && sidecar_signs(pod);
    let signer_state = sidecar.signer.as_ref().map(|signer| signer.state);
    let submissions = sidecar.submissions.clone().unwrap_or_default();
    if needs_signer {
        if signer_state == Some(SignerState::ForeignSigner) {
            return Some("another process signs with the hotkey");
        }
        if matches!(signer_state, Some(SignerState::Starting | SignerState::Waiting)) {
            return Some("the sidecar is waiting for its Lease");
        }
        if submissions.fee_unpaid {
            return Some("the account cannot pay the fee");
        }
    }

    // The remaining causes could be the fault of a new sidecar, so they do not excuse it.
    if let Some(working) = &history.working
        && working.revision().shared.sidecar != Revision::of(pod).shared.sidecar
    {
        return None;
    }
    if !sidecar.chain.synced {
        return Some("the sidecar cannot read the chain");
    }
    if needs_signer {
        if submissions.unsupported.is_some() {
            return Some("the sidecar does not support the chain's runtime");
        }
        if signer_state != Some(SignerState::Held) {
            return Some("the sidecar cannot sign");
        }
    }
    None
}

fn sidecar_signs(pod: &Pod) -> bool {
    wallet::mode_of(pod) != Some(WalletMode::Mounted)
}

/// Returns whether the sidecar of the running pod has sent weights itself.
pub(super) fn has_sent_weights(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    is_from_this_pod(status, facts.weights_block())
}

/// Returns the block of the running pod's newest weights that the chain has applied. The metagraph cannot distinguish
/// them from a weight commit or from another program's weights, so the sidecar must confirm them.
pub(super) fn applied_weights(facts: &Facts<'_>, status: &WatchdogStatus) -> Option<u64> {
    let pod = facts.pod?;
    if !is_from_this_pod(status, status.newest_weights_block) {
        return None;
    }
    // If the sidecar last sent weights before this pod started, the newer weights are somebody else's.
    if sidecar_signs(pod) && facts.weights_block().is_some() && !has_sent_weights(facts, status) {
        return None;
    }
    let applied = latest(own_mechanisms(facts, status).map(|one| one.applied_block));
    if is_from_this_pod(status, applied) { applied } else { None }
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
    let Some(raised) = status.version_key_block else { return false };
    match status.applied_block {
        Some(applied) => raised >= applied,
        None => true,
    }
}

/// Returns whether the chain has rejected the version key of the running pod.
pub(super) fn is_version_refused(facts: &Facts<'_>, status: &WatchdogStatus) -> bool {
    if let Some(submissions) = facts.submissions()
        && let Some(refused) = submissions.version_refused_s
    {
        // The sidecar's journal may also contain a refusal of an earlier pod.
        let created = facts.pod.and_then(pod_health::created);
        if created.is_none_or(|created| refused > created.as_second().unsigned_abs()) {
            return true;
        }
    }
    rejected_commits(facts, status).into_iter().any(|commit| match &commit.reason {
        Some(reason) => reason == "IncorrectWeightVersionKey",
        // The sidecar could not read the cause.
        None => is_version_key_raised(status),
    })
}
