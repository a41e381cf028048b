//! The `PodDisruptionBudget` that sets how many of a Network's validators in a namespace must keep running during
//! evictions, such as by `kubectl drain`.

use std::collections::BTreeMap;

use crds::v1alpha1::Network;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kube::{Resource as _, ResourceExt as _};

use crate::model::labels;
use crate::model::workload::Kind;

/// Returns the name of a Network's `PodDisruptionBudget`.
pub(crate) fn name(network: &str) -> String {
    format!("mycelium-{network}")
}

pub(crate) fn disruption_budget(network: &Network, namespace: &str, validators: u32) -> PodDisruptionBudget {
    let network_name = network.name_any();
    let selector = [(labels::NETWORK, network_name.as_str()), (labels::KIND, Kind::Validator.as_str())];
    let selector: BTreeMap<_, _> = selector.map(|(label, value)| (label.to_owned(), value.to_owned())).into();
    PodDisruptionBudget {
        metadata: ObjectMeta {
            name: Some(name(&network_name)),
            namespace: Some(namespace.to_owned()),
            labels: Some(labels::of_network(&network_name)),
            owner_references: network.controller_owner_ref(&()).map(|owner| vec![owner]),
            ..ObjectMeta::default()
        },
        spec: Some(PodDisruptionBudgetSpec {
            // Kubernetes accepts only an integer minimum for pods that belong to no Deployment or StatefulSet.
            min_available: Some(IntOrString::Int(i32::try_from(validators).unwrap_or(i32::MAX))),
            selector: Some(LabelSelector { match_labels: Some(selector), match_expressions: None }),
            unhealthy_pod_eviction_policy: Some("AlwaysAllow".into()),
            ..PodDisruptionBudgetSpec::default()
        }),
        status: None,
    }
}
