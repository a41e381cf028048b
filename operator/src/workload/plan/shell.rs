//! Gives `kubectl mycelium shell` the spec of the pod that a stopped workload would start with. Pure.
//!
//! Only the operator knows which image would run, and where its files are mounted. The plugin derives its temporary
//! pod from that spec.

use crds::v1alpha1::Network;
use crds::v1alpha1::hold::{self, Hold};
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use serde_json::json;

use crate::lifecycle::{self, Facts};
use crate::resources::{owned_meta, source, standby, variables};
use crate::workload::observe::Observed;
use crate::workload::step::Step;

/// Returns the steps that write the `ConfigMap`s which the pod needs, and the one that contains its spec.
pub(super) fn steps(facts: &Facts<'_>, observed: &Observed, network: &Network, asked: &Pod, shell: &Hold) -> Vec<Step> {
    let workload = facts.workload;
    // Without a resolved git commit there is no target, but the shell does not install anything.
    let target = lifecycle::decide(&Facts { asked: Some(asked), ..*facts }, &observed.history).target;
    let pod = standby::assign(target.unwrap_or_else(|| asked.clone()), workload, &observed.placement.active);
    let answer = ConfigMap {
        metadata: owned_meta(workload, hold::shell_config_map(&workload.key.object_name())),
        data: Some([(shell.id.clone(), json!(pod.spec).to_string())].into()),
        ..ConfigMap::default()
    };
    let all = variables::config_maps(workload, network).into_iter().chain(source::config_map(workload)).chain([answer]);
    all.map(|config_map| Step::Variables(Box::new(config_map))).collect()
}
