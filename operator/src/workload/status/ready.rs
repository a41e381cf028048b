//! Computes the `Ready` condition, which says whether a workload is doing its job. Pure.
//!
//! `Ready` describes the running pod, not the spec. Changes that the operator cannot apply are reported in `UpToDate`.
//! If a workload is not ready, the condition reports the problem that a user should fix first.

use std::collections::BTreeMap;
use std::time::Duration;

use crds::v1alpha1::conditions::{self as c, reason};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

use super::Verdict;
use crate::model::pod_health;
use crate::model::workload::{Kind, Workload};
use crate::workload::observe::Observed;

/// The reason that a sidecar reports when it has detected another signer of its hotkey. It stops signing until an
/// administrator acknowledges this.
const FOREIGN_SIGNER: &str = "ForeignSigner";

/// How long a workload may be unable to sign before it is no longer ready. Apart from a foreign signer, the causes
/// usually resolve themselves, such as an API server restart.
const UNSIGNED_MAX: Duration = Duration::from_mins(10);

/// Conditions that must be true for a workload to do its job, in the order in which a user would fix them.
const NEEDED: [&str; 6] =
    [c::HOTKEY_RESERVED, c::CHAIN_SYNCED, c::REGISTERED, c::STAKE_SUFFICIENT, c::VALIDATOR_PERMIT, c::WEIGHTS_CURRENT];

pub(super) fn ready(
    verdicts: &[(&'static str, Verdict)],
    workload: &Workload,
    observed: &Observed,
    now: Timestamp,
) -> Verdict {
    let by_type: BTreeMap<&str, &Verdict> = verdicts.iter().map(|(type_, verdict)| (*type_, verdict)).collect();
    let copy = |verdict: &Verdict| Verdict::no(&verdict.reason, verdict.message.clone());
    let pod = pod_ready(workload, observed.pod.as_ref());
    if let Some(invalid) = by_type.get(c::INVALID_SPEC).filter(|invalid| invalid.holds() && !pod.holds()) {
        return copy(invalid);
    }
    let refused = by_type.get(c::UP_TO_DATE).filter(|verdict| {
        [reason::REJECTED, reason::PORT_IN_USE, reason::SOURCE_UNRESOLVED].contains(&&*verdict.reason)
    });
    if let Some(refused) = refused.filter(|_| observed.pod.is_none()) {
        return copy(refused);
    }
    if workload.spec.suspend {
        return Verdict::no(reason::SUSPENDED, "the resource is suspended: set spec.suspend to false to start the pod");
    }
    let needed = if observed.chain.is_unreadable() { &[c::HOTKEY_RESERVED][..] } else { &NEEDED };
    let mut needed = needed.iter().filter_map(|type_| by_type.get(type_));
    if let Some(missing) = needed.find(|verdict| !verdict.holds() && !is_tolerated(verdict)) {
        // If the pod cannot run, report that instead of the stale weights that result from it.
        let is_cause = [reason::POD_FAILING, reason::POD_UNSCHEDULABLE].contains(&&*pod.reason);
        return if is_cause && missing.reason == reason::WEIGHTS_STALE { pod } else { copy(missing) };
    }
    if let Some(replacing) = by_type.get(c::UP_TO_DATE).filter(|verdict| verdict.reason == reason::REPLACING) {
        return copy(replacing);
    }
    if pod.holds()
        && let Some(serving) = by_type.get(c::SERVING).filter(|serving| serving.status == "False")
    {
        return copy(serving);
    }
    if pod.holds()
        && let Some(signing) = by_type.get(c::SIGNING)
        && signing.status == "False"
        && (signing.reason == FOREIGN_SIGNER || unsigned_for(workload, now) >= UNSIGNED_MAX)
    {
        return copy(signing);
    }
    if pod.holds() && observed.chain.is_unreadable() {
        return Verdict::yes("the pod is ready");
    }
    pod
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
    let age = before.map(|before| now.duration_since(before.last_transition_time.0));
    age.and_then(|age| Duration::try_from(age).ok()).unwrap_or_default()
}

fn pod_ready(workload: &Workload, pod: Option<&Pod>) -> Verdict {
    let Some(pod) = pod else { return Verdict::no(reason::POD_STARTING, "the pod is being created") };
    match pod_health::fault(pod) {
        None => Verdict::yes("the pod is ready and the hotkey is registered"),
        Some((reason::POD_FAILING, message)) if works_beside_fault(workload, pod) => {
            Verdict::no(reason::SIDE_CONTAINER_FAILING, message)
        }
        Some((reason, message)) => Verdict::no(reason, message),
    }
}

/// Returns whether only side containers are failing in a validator's pod.
///
/// A validator still sets weights while its pod is not ready. A miner does not qualify, because its Service then stops
/// sending it requests.
fn works_beside_fault(workload: &Workload, pod: &Pod) -> bool {
    let rest = pod_health::without_faults_of(pod, |container| workload.spec.is_side_container(&container.name));
    workload.key.kind == Kind::Validator && rest.as_ref().is_some_and(pod_health::is_ready)
}
