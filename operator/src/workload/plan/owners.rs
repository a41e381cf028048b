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

/// Adds the hotkey's reservation as a second owner of a validator's pods and Services.
///
/// 1. Set both owners on the active pod and the standbys that `steps` create, and on every Service except the axon's.
/// 2. Put a patch before `steps` for each existing pod that the reservation does not own yet.
pub(super) fn with_reservation(mut steps: Vec<Step>, workload: &Workload, observed: &Observed) -> Vec<Step> {
    if workload.key.kind != Kind::Validator {
        return steps;
    }
    let Some(reservation) = &observed.reservation_owner else { return steps };
    let owners = vec![workload.owner.clone(), reservation.clone()];

    for step in &mut steps {
        match step {
            Step::CreatePod(pod) | Step::Fallback(pod) => pod.metadata.owner_references = Some(owners.clone()),
            Step::Service(service) if !service::is_of_axon(&service.name_any()) => {
                service.metadata.owner_references = Some(owners.clone());
            }
            _ => {}
        }
    }

    let standbys = observed.placement.replicas().filter_map(|replica| replica.standby.as_ref());
    for pod in observed.pod.iter().chain(standbys) {
        let is_owned_by = |uid: &str| pod.owner_references().iter().any(|owner| owner.uid == uid);
        // Skip terminating pods, and pods that belong to an earlier Validator with the same name.
        if pod.metadata.deletion_timestamp.is_some() || !is_owned_by(&workload.uid) {
            continue;
        }
        if !is_owned_by(&reservation.uid) {
            steps.insert(0, Step::PatchNamedPod(pod.name_any(), json!({ "metadata": { "ownerReferences": owners } })));
        }
    }
    steps
}
