//! Binds a workload's Role to the `ServiceAccount`s that its pods run under.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::rbac::v1::{RoleBinding, RoleRef, Subject};

use super::{owned_meta, service_account};
use crate::model::workload::Workload;

/// Builds the binding. `others` are pods with an older spec that still run or may be restored. Their `ServiceAccount`s
/// are included, because a pod cannot change its ServiceAccount.
pub(crate) fn role_binding<'a>(workload: &Workload, others: impl IntoIterator<Item = &'a Pod>) -> RoleBinding {
    let others = others.into_iter().filter_map(|pod| pod.spec.as_ref()?.service_account_name.clone());
    let accounts: BTreeSet<String> = others.chain([service_account::of_pod(workload)]).collect();
    let subject = |name| Subject {
        kind: "ServiceAccount".into(),
        name,
        namespace: Some(workload.key.namespace.clone()),
        ..Subject::default()
    };
    RoleBinding {
        metadata: owned_meta(workload, workload.key.object_name()),
        role_ref: RoleRef {
            api_group: "rbac.authorization.k8s.io".into(),
            kind: "Role".into(),
            name: workload.key.object_name(),
        },
        subjects: Some(accounts.into_iter().map(subject).collect()),
    }
}
