//! What a node's sidecar may do in the API server: read and renew the Lease of its hotkey, and nothing else.

use k8s_openapi::api::rbac::v1::{PolicyRule, Role};

use super::owned_meta;
use crate::model::node::NodeObject;

/// A node whose hotkey signs for another node can only see who holds the Lease.
pub(crate) fn role(node: &NodeObject, lease: &str, signs: bool) -> Role {
    let verbs = if signs { vec!["get".into(), "update".into()] } else { vec!["get".into()] };
    Role {
        metadata: owned_meta(node, node.key.object_name()),
        rules: Some(vec![PolicyRule {
            api_groups: Some(vec!["coordination.k8s.io".into()]),
            resources: Some(vec!["leases".into()]),
            resource_names: Some(vec![lease.to_owned()]),
            verbs,
            ..PolicyRule::default()
        }]),
    }
}
