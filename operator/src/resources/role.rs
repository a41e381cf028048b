//! The Role of a workload's sidecar. It only allows reading and renewing the signing Lease.

use k8s_openapi::api::rbac::v1::{PolicyRule, Role};

use super::owned_meta;
use crate::model::workload::Workload;

pub(crate) fn role(workload: &Workload, lease: &str) -> Role {
    Role {
        metadata: owned_meta(workload, workload.key.object_name()),
        rules: Some(vec![PolicyRule {
            api_groups: Some(vec!["coordination.k8s.io".into()]),
            resources: Some(vec!["leases".into()]),
            resource_names: Some(vec![lease.to_owned()]),
            verbs: vec!["get".into(), "update".into()],
            ..PolicyRule::default()
        }]),
    }
}
