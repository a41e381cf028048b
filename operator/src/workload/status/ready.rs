//! Computes the `Ready` condition, which says whether a workload is doing its job. Pure.
//!
//! `Ready` describes the running pod, not the spec. Changes that the operator cannot apply are reported in `UpToDate`.
//! If a workload is not ready, the condition reports the problem that a user should fix first.

use std::collections::BTreeMap;
use std::time::Duration;

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::problems::FOREIGN_SIGNER;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::Verdict;
use crate::model::pod_health;
use crate::model::workload::{Kind, Workload};
use crate::resources::placeholder;
use crate::workload::observe::Observed;

/// How long a workload may be unable to sign before it is no longer ready. The causes usually resolve themselves, such
/// as an API server restart. This delay does not apply if another process signs with the hotkey.
const UNSIGNED_MAX: Duration = Duration::from_mins(10);

/// Conditions that must be true for a workload to do its job, in the order in which a user would fix them.
const NEEDED: [&str; 6] =
    [c::HOTKEY_RESERVED, c::CHAIN_SYNCED, c::REGISTERED, c::STAKE_SUFFICIENT, c::VALIDATOR_PERMIT, c::WEIGHTS_CURRENT];

/// Derives the `Ready` condition from the pod and the other conditions. It reports the first of these that applies:
///
/// 1. The spec is invalid, and the pod is not ready.
/// 2. There is no pod, and the operator cannot create one.
/// 3. The workload is held or suspended.
/// 4. One of the conditions in [`NEEDED`] is not met.
/// 5. The pod is being replaced.
/// 6. The pod is not ready.
/// 7. The miner does not serve requests.
/// 8. Another process signs with the hotkey, or the sidecar has been unable to sign for [`UNSIGNED_MAX`].
///
/// If none applies, the workload is ready.
pub(super) fn ready(
    verdicts: &[(&'static str, Verdict)],
    workload: &Workload,
    observed: &Observed,
    now: Timestamp,
) -> Verdict {
    let by_type: BTreeMap<&str, &Verdict> = verdicts.iter().map(|(type_, verdict)| (*type_, verdict)).collect();
    let pod = pod_ready(workload, observed.pod.as_ref(), now);

    if let Some(invalid) = by_type.get(c::INVALID_SPEC)
        && invalid.holds()
        && !pod.holds()
    {
        return not_ready_because(invalid);
    }
    let cannot_create = [reason::REJECTED, reason::PORT_IN_USE, reason::SOURCE_UNRESOLVED, reason::HOLDS_UNREADABLE];
    if observed.pod.as_ref().is_none_or(placeholder::is_placeholder)
        && let Some(up_to_date) = by_type.get(c::UP_TO_DATE)
        && cannot_create.contains(&&*up_to_date.reason)
    {
        return not_ready_because(up_to_date);
    }
    // A migration or a restore cannot continue without its placeholder.
    if observed.holds.placeholder().is_some() && !workload.spec.suspend {
        if let Some(taken) = by_type.get(c::HOTKEY_RESERVED).filter(|reserved| reserved.status == "False") {
            return not_ready_because(taken);
        }
        if pod.reason == reason::POD_UNSCHEDULABLE {
            return pod;
        }
    }
    for type_ in [c::HELD, c::SUSPENDED] {
        if let Some(stopped) = by_type.get(type_).filter(|stopped| stopped.holds()) {
            return not_ready_because(stopped);
        }
    }

    let needed = if observed.chain.is_unreadable() { &[c::HOTKEY_RESERVED][..] } else { &NEEDED };
    let mut needed = needed.iter().filter_map(|type_| by_type.get(type_));
    if let Some(unmet) = needed.find(|verdict| !verdict.holds() && !is_tolerated(verdict)) {
        // If the pod cannot run, report that instead of the stale weights that result from it.
        let pod_cannot_run = [reason::POD_FAILING, reason::POD_UNSCHEDULABLE].contains(&&*pod.reason);
        if pod_cannot_run && unmet.reason == reason::WEIGHTS_STALE {
            return pod;
        }
        return not_ready_because(unmet);
    }

    if let Some(up_to_date) = by_type.get(c::UP_TO_DATE)
        && up_to_date.reason == reason::REPLACING
    {
        return not_ready_because(up_to_date);
    }
    if !pod.holds() {
        return pod;
    }

    if let Some(serving) = by_type.get(c::SERVING)
        && serving.status == "False"
    {
        return not_ready_because(serving);
    }
    if let Some(signing) = by_type.get(c::SIGNING)
        && signing.status == "False"
        && (signing.reason == FOREIGN_SIGNER || unsigned_for(workload, now) >= UNSIGNED_MAX)
    {
        return not_ready_because(signing);
    }

    // The usual message also says that the hotkey is registered, which only the chain can confirm.
    if observed.chain.is_unreadable() {
        return Verdict::yes("the pod is ready");
    }
    pod
}

/// Returns a false `Ready` condition with the reason and message of another condition.
fn not_ready_because(cause: &Verdict) -> Verdict {
    Verdict::no(&cause.reason, cause.message.clone())
}

/// Returns whether a validator is doing its job even though this condition is not met.
///
/// Under Null consensus, another validator sets the weights. A new validator has until the activity cutoff to set its
/// first weights.
fn is_tolerated(verdict: &Verdict) -> bool {
    [reason::NULL_CONSENSUS, reason::WEIGHTS_NEVER_SET].contains(&&*verdict.reason)
}

/// Returns how long the `Signing` condition has been false.
fn unsigned_for(workload: &Workload, now: Timestamp) -> Duration {
    let before =
        workload.status.conditions.iter().find(|before| before.type_ == c::SIGNING && before.status == "False");
    let Some(before) = before else { return Duration::ZERO };
    Duration::try_from(now.duration_since(before.last_transition_time.0)).unwrap_or_default()
}

fn pod_ready(workload: &Workload, pod: Option<&Pod>, now: Timestamp) -> Verdict {
    let Some(pod) = pod else { return Verdict::no(reason::POD_STARTING, "the pod is being created") };
    let mut fault = pod_health::fault(pod);
    // A pod that is ready after each start would otherwise never fail for long enough to cause a notification.
    if !pod_health::is_failing(pod)
        && let Some(message) =
            pod_health::crashes::ongoing(pod, now).map(|crashes| crashes.message).or(pod_health::repeated_failure(pod))
    {
        fault = Some((reason::POD_FAILING, message));
    }
    match fault {
        None => Verdict::yes("the pod is ready and the hotkey is registered"),
        Some((reason::POD_FAILING, message)) if only_side_containers_fail(workload, pod) => {
            Verdict::no(reason::SIDE_CONTAINER_FAILING, message)
        }
        Some((reason, message)) => Verdict::no(reason, message),
    }
}

/// Returns whether only side containers are failing in a validator's pod.
///
/// A validator still sets weights while its pod is not ready. A miner does not qualify, because its Service then stops
/// sending it requests.
fn only_side_containers_fail(workload: &Workload, pod: &Pod) -> bool {
    let rest = pod_health::without_faults_of(pod, |container| workload.spec.is_side_container(&container.name));
    workload.key.kind == Kind::Validator && rest.as_ref().is_some_and(pod_health::is_ready)
}
