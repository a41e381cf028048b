//! Lets a miner finish its in-flight requests before its containers receive SIGTERM. Miners based on the subnet
//! template exit immediately on that signal.

use k8s_openapi::api::core::v1::{HTTPGetAction, LifecycleHandler, PodSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::ports::SidecarPorts;
use crate::model::workload::Workload;

/// How long a stopping miner may take to finish its requests, unless `axon.drainSeconds` is set. Validators that use
/// the SDK wait 12 seconds for a response by default, and longer on many subnets.
const DEFAULT_SECONDS: u32 = 30;
/// Kubernetes' default termination grace period.
pub(super) const GRACE_SECONDS: i64 = 30;

/// Adds a `preStop` hook that waits until the axon is idle. All containers wait, because the miner may need the others
/// in order to respond. An existing `preStop` hook in the template is kept.
pub(super) fn add(workload: &Workload, spec: &mut PodSpec) {
    let seconds = workload.spec.axon.drain_seconds.unwrap_or(DEFAULT_SECONDS);
    if !workload.serves_axon() || seconds == 0 {
        return;
    }
    let wait = HTTPGetAction {
        path: Some(format!("/v1/serving/idle?timeout_s={seconds}")),
        port: IntOrString::Int(SidecarPorts::of_spec(&workload.spec).http.into()),
        ..HTTPGetAction::default()
    };
    for container in &mut spec.containers {
        let hook = LifecycleHandler { http_get: Some(wait.clone()), ..LifecycleHandler::default() };
        container.lifecycle.get_or_insert_default().pre_stop.get_or_insert(hook);
    }
    // Extend the grace period, because the hook's run time counts against it.
    let grace = spec.termination_grace_period_seconds.get_or_insert(GRACE_SECONDS);
    *grace = grace.saturating_add(seconds.into());
}
