//! Keeps group members running until the finalizer has removed them from the group. Pure.
//!
//! A foreground deletion, which Argo CD uses, deletes all of a Validator's objects at once, which can cost the group
//! its majority. The garbage collector spares an object that has a second owner. Pods and their Services are therefore
//! also owned by the hotkey's reservation, which the finalizer deletes last.

use kube::ResourceExt as _;
use serde_json::json;

use crate::model::workload::{Kind, Workload};
use crate::resources::service;
use crate::workload::observe::Observed;
use crate::workload::step::Step;

pub(super) fn with_reservation(mut steps: Vec<Step>, workload: &Workload, observed: &Observed) -> Vec<Step> {
    let Some(reservation) = observed.reservation_owner.as_ref().filter(|_| workload.key.kind == Kind::Validator) else {
        return steps;
    };
    let owners = vec![workload.owner.clone(), reservation.clone()];
    let created = steps.iter_mut().filter_map(|step| match step {
        Step::CreatePod(pod) | Step::Fallback(pod) => Some(&mut pod.metadata),
        Step::Service(service) if !service::is_of_axon(&service.name_any()) => Some(&mut service.metadata),
        _ => None,
    });
    for metadata in created {
        metadata.owner_references = Some(owners.clone());
    }

    let pods = observed.pod.iter().chain(observed.placement.replicas().filter_map(|replica| replica.standby.as_ref()));
    // Skip terminating pods, and pods that belong to an earlier Validator with the same name.
    for pod in pods.filter(|pod| pod.metadata.deletion_timestamp.is_none()) {
        let has = |uid: &str| pod.owner_references().iter().any(|owner| owner.uid == uid);
        if has(&workload.uid) && !has(&reservation.uid) {
            steps.insert(0, Step::PatchNamedPod(pod.name_any(), json!({ "metadata": { "ownerReferences": owners } })));
        }
    }
    steps
}
