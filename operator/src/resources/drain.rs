//! Lets the open requests of a miner end before its containers get SIGTERM. The subnet template ends at once at that signal.

use k8s_openapi::api::core::v1::{HTTPGetAction, LifecycleHandler, PodSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::ports::SidecarPorts;
use crate::model::workload::Workload;

/// The SDK's validators wait 12 seconds by default, and those of many subnets longer.
const DEFAULT_SECONDS: u32 = 30;
/// The default of Kubernetes.
const GRACE_SECONDS: i64 = 30;

/// All containers wait, because the program may need the others for its answer. A hook of the template stays.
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
    // The kubelet subtracts the time of the hook from the grace period.
    let grace = spec.termination_grace_period_seconds.get_or_insert(GRACE_SECONDS);
    *grace = grace.saturating_add(seconds.into());
}
