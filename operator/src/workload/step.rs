//! The steps that make up a plan.

use crds::v1alpha1::HotkeyReservation;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use serde_json::Value;

use crate::lifecycle::Transition;
use crate::model::revision::SharedRevision;
use crate::rollout::decide::DisruptionReason;

/// A single change to make in the cluster.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// Deletes a reservation that is abandoned, or that this workload no longer needs.
    Release { name: String, uid: Option<String> },
    /// Reserves the hotkey for this workload.
    Reserve(Box<HotkeyReservation>),
    /// Creates or updates the workload's ServiceAccount.
    ServiceAccount(Box<ServiceAccount>),
    /// Creates or updates the Role that grants access to the signing Lease.
    Role(Box<Role>),
    /// Creates or updates the binding of the workload's Role to the pods' service accounts.
    RoleBinding(Box<RoleBinding>),
    /// Creates or updates the signing Lease. Fields that a sidecar has written are preserved.
    Lease(Box<Lease>),
    /// Creates or updates a Service.
    Service(Box<Service>),
    /// Creates or updates a PVC.
    Claim(Box<PersistentVolumeClaim>),
    /// Creates or updates the ConfigMap with the settings that the sidecar applies while it runs.
    Settings(Box<ConfigMap>),
    /// Creates or updates a ConfigMap for the user's containers: their environment variables, or the installer of
    /// `spec.source`.
    Variables(Box<ConfigMap>),
    /// The last working pod, which is created instead if the API server rejects the pod of the next step.
    Fallback(Box<Pod>),
    /// Creates a pod that does not exist yet.
    CreatePod(Box<Pod>),
    /// Patches the mutable fields of the active pod.
    PatchPod(Value),
    /// Deletes the active pod. The text is the reason to give in the Event.
    DeletePod(&'static str),
    /// Force-deletes the pod from an unresponsive Kubernetes node, so that the next pod can run elsewhere.
    FailOver {
        /// Name and resource version of the expired Lease. The pod is not deleted if the Lease has changed since.
        lease: Option<(String, String)>,
        /// The standby that becomes the active replica.
        successor: Option<u8>,
    },
    /// Records which replica is active, and so runs the user's code.
    Activate(u8),
    /// Deletes a pod that is not signing. With `force`, the deletion does not wait for the kubelet.
    RemovePod { pod: Box<Pod>, force: bool, why: &'static str },
    /// Patches the pod with this name, such as a standby.
    PatchNamedPod(String, Value),
    /// Patches the named standby pod with ephemeral containers that pull the user's images in advance.
    PullImages(String, Value),
    /// Patches the PVC with this name.
    PatchClaim(String, Value),
    /// Disrupts a pod as soon as the Network's other workloads allow it.
    Disrupt(Box<Disruption>),
    /// Stores the new history. If this writes anything, the remaining steps are dropped, because they were planned from
    /// the old history.
    Record(Box<Transition>),
    /// Creates the download pod, which pulls the next images in advance.
    Download(Box<Pod>),
    /// Deletes a Service that the spec no longer requires.
    DeleteService(String),
}

/// The phase in which a step is applied. Each phase starts after the previous one has finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApplyPhase {
    /// Objects that the pod needs and that do not depend on each other. They are written concurrently.
    Objects,
    /// A separate phase, because the API server rejects a `RoleBinding` until its Role exists.
    RoleBinding,
    /// Reservations, pods and all remaining steps, in the order of the plan.
    Pod,
}

impl Step {
    /// Creates a step that disrupts a pod without giving it new Network settings or a new sidecar image.
    pub(crate) fn disrupt(reason: DisruptionReason, method: DisruptionMethod) -> Self {
        Self::Disrupt(Box::new(Disruption { reason, revision: SharedRevision::default(), method }))
    }

    pub(crate) fn phase(&self) -> ApplyPhase {
        match self {
            Self::ServiceAccount(_)
            | Self::Role(_)
            | Self::Lease(_)
            | Self::Service(_)
            | Self::Claim(_)
            | Self::Settings(_)
            | Self::Variables(_) => ApplyPhase::Objects,
            Self::RoleBinding(_) => ApplyPhase::RoleBinding,
            _ => ApplyPhase::Pod,
        }
    }
}

/// A planned disruption of a pod.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Disruption {
    pub(crate) reason: DisruptionReason,
    /// The Network settings and sidecar image that the pod is allowed to have after the disruption.
    pub(crate) revision: SharedRevision,
    pub(crate) method: DisruptionMethod,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum DisruptionMethod {
    /// Deletes the running pod to make room for `pod`, provided that `pod` passes a dry run.
    ReplacePod {
        pod: Box<Pod>,
        /// Steps that reserve the hotkey of `pod`. If there are any, the old pod keeps running until the next
        /// reconcile.
        reserve: Vec<Step>,
    },
    /// Changes the sidecar image in the running pod. The user's containers are not restarted.
    RestartSidecar(Value),
    /// Deletes the active pod.
    StopPod,
    /// Deletes a standby pod to make room for its replacement.
    StopStandby(Box<Pod>),
}
