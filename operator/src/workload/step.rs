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
    Release {
        name: String,
        uid: Option<String>,
    },
    /// Reserves the hotkey for this workload.
    Reserve(Box<HotkeyReservation>),
    /// Creates or updates the ServiceAccount. The variants up to `Variables` do the same for their objects.
    ServiceAccount(Box<ServiceAccount>),
    Role(Box<Role>),
    RoleBinding(Box<RoleBinding>),
    /// The signing Lease. Fields that a sidecar has written are preserved.
    Lease(Box<Lease>),
    Service(Box<Service>),
    Claim(Box<PersistentVolumeClaim>),
    /// Settings that the sidecar applies while it runs.
    Settings(Box<ConfigMap>),
    /// Environment variables for the user's containers.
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
    RemovePod {
        pod: Box<Pod>,
        force: bool,
        why: &'static str,
    },
    /// Patches the named pod. The next two variants also take an object name and a patch.
    PatchNamedPod(String, Value),
    PullImages(String, Value),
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
    /// Creates a disruption step that does not roll out a shared change.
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
    /// The part of the next revision that is shared with the pods of other workloads.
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
