//! A workload's ServiceAccount. It has the permissions of [`super::role`], and by default only the sidecar has its token.

use k8s_openapi::api::core::v1::ServiceAccount;

use super::owned_meta;
use crate::model::workload::Workload;

/// Name of the ServiceAccount that the pod runs under: the user's, if the template names one.
pub(crate) fn of_pod(workload: &Workload) -> String {
    workload.spec.template.spec.read().service_account_name.unwrap_or_else(|| workload.key.object_name())
}

pub(crate) fn service_account(workload: &Workload) -> ServiceAccount {
    ServiceAccount {
        metadata: owned_meta(workload, workload.key.object_name()),
        automount_service_account_token: Some(false),
        ..ServiceAccount::default()
    }
}
