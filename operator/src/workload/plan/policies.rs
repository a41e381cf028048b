//! Plans the `NetworkPolicy` of each of a workload's pods. Pure.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::Plan;
use crate::model::workload::{Kind, Workload};
use crate::resources::network_policy::{self, network_policy};
use crate::workload::observe::Observed;
use crate::workload::step::Step;

/// Labels the pods that a plan creates, and adds the policies of all labelled pods to it.
///
/// A policy follows its pod instead of the spec, because the pod's ports differ from the spec's while an edit is
/// waiting or has been rolled back.
pub(super) fn add(mut plan: Plan, workload: &Workload, observed: &Observed) -> Plan {
    if workload.spec.paused {
        return plan;
    }
    let placement = &observed.placement;
    let standbys = placement.replicas().filter_map(|replica| replica.standby.as_ref()).chain(&placement.surplus_pods);
    let mut pods: BTreeMap<String, &Pod> =
        observed.pod.iter().chain(standbys).map(|pod| (pod.name_any(), pod)).collect();
    for step in &mut plan.steps {
        // A fallback precedes the pod that it stands in for. If it is used, the next reconcile corrects the policy.
        if let Step::CreatePod(pod) | Step::Fallback(pod) = step {
            network_policy::assign(pod);
            pods.insert(pod.name_any(), pod);
        }
    }

    plan.policies = pods.into_values().filter_map(|pod| network_policy(workload, pod, &observed.foreign)).collect();
    if workload.key.kind == Kind::Validator {
        // Like the pod, its policy must last until the validator has left the group. See `super::owners`.
        for policy in &mut plan.policies {
            policy.owner_references_mut().extend(observed.reservation_owner.clone());
        }
    }
    plan
}
