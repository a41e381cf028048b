//! The Role of a workload's sidecar. It only allows renewing the signing Lease, and reading the pod's own log.

use k8s_openapi::api::rbac::v1::{PolicyRule, Role};

use super::owned_meta;
use crate::model::workload::Workload;

pub(crate) fn role(workload: &Workload, lease: &str) -> Role {
    let rule = |group: &str, resource: &str, name: &str, verbs: &[&str]| PolicyRule {
        api_groups: Some(vec![group.into()]),
        resources: Some(vec![resource.into()]),
        resource_names: Some(vec![name.into()]),
        verbs: verbs.iter().map(ToString::to_string).collect(),
        ..PolicyRule::default()
    };
    let pod = workload.key.object_name();
    let rules =
        vec![rule("coordination.k8s.io", "leases", lease, &["get", "update"]), rule("", "pods/log", &pod, &["get"])];
    Role { metadata: owned_meta(workload, pod), rules: Some(rules) }
}
