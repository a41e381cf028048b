//! Clears the sidecar's warning that a previous pod is still setting weights.
//!
//! The sidecar keeps reporting a pod that was cut off from the cluster for hours, because it cannot tell when that pod
//! stops. The operator can tell from the state of the pod's Kubernetes node.

use std::sync::Arc;
use std::time::Duration;

use crds::v1alpha1::conditions::reason;

use crate::model::kube_node::KubeNode;
use crate::probes::sidecars::PollResult;

/// Time for a returning kubelet to stop the old pod, and for that pod's last weights to be finalised. Any later weights
/// come from another process.
const LAST_WEIGHTS_MAX: Duration = Duration::from_mins(3);

/// Returns `poll` without the sidecar's warning that a previous pod is still setting weights, if that pod's Kubernetes
/// node is ready again. The warning stays if weights were seen more than `LAST_WEIGHTS_MAX` after the Kubernetes node
/// returned.
pub(super) fn without_ended(mut poll: PollResult, kube_node: impl Fn(&str) -> KubeNode) -> PollResult {
    let Some(signer) = poll.body().and_then(|body| body.signer.as_ref()) else { return poll };
    let Some(previous) = &signer.previous_pod else { return poll };
    let Some(ready_since) = kube_node(&previous.machine).ready_since else { return poll };

    let last_weights_by = ready_since + LAST_WEIGHTS_MAX;
    let has_ended = previous.weights_seen_s <= last_weights_by.as_second().unsigned_abs();
    if has_ended
        && signer.reason == reason::PREVIOUS_POD_ACTIVE
        && let PollResult::Status(body) = &mut poll
        && let Some(signer) = &mut Arc::make_mut(body).signer
    {
        signer.reason = "Held".into();
        signer.detail = None;
    }
    poll
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use serde_json::json;
    use sidecar_util::http::StatusBody;

    use super::*;
    use crate::fixtures::status_body;

    #[test]
    fn the_report_ends_with_the_return_of_the_kube_node_unless_the_weights_continue() {
        let reason = |ready_since: Option<i64>| {
            let previous = json!({ "machine": "a", "weights_seen_s": 1000 });
            let signer = json!({ "state": "held", "reason": reason::PREVIOUS_POD_ACTIVE, "previous_pod": previous });
            let body = StatusBody { signer: serde_json::from_value(signer).unwrap(), ..status_body() };
            let ready_since = ready_since.map(|second| Timestamp::from_second(second).unwrap());
            let poll =
                without_ended(PollResult::Status(Arc::new(body)), |_| KubeNode { ready_since, ..<_>::default() });
            poll.body().unwrap().signer.clone().unwrap().reason
        };
        assert_eq!([Some(2000), Some(820)].map(reason), ["Held"; 2]);
        assert_eq!([None, Some(819)].map(reason), [reason::PREVIOUS_POD_ACTIVE; 2]);
    }
}
