//! The changes that a plan consists of.

use crds::v1alpha1::HotkeyReservation;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use serde_json::Value;

use crate::lifecycle::Transition;
use crate::model::revision::SharedRevision;
use crate::rollout::decide::DisruptionReason;

/// One change in the cluster.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// Remove a reservation: of a node that is gone, or of a hotkey that this node does not need any more.
    Release {
        name: String,
        uid: Option<String>,
    },
    /// Take the hotkey for this node.
    Reserve(Box<HotkeyReservation>),
    /// Bring an object to its desired state.
    ServiceAccount(Box<ServiceAccount>),
    Role(Box<Role>),
    RoleBinding(Box<RoleBinding>),
    /// The signing Lease. What a sidecar wrote into it stays.
    Lease(Box<Lease>),
    Service(Box<Service>),
    Claim(Box<PersistentVolumeClaim>),
    /// Settings that the sidecar applies while it runs.
    Settings(Box<ConfigMap>),
    /// Environment variables of the program.
    Variables(Box<ConfigMap>),
    /// The last working pod. It is created if the API server refuses the pod of the next step.
    Fallback(Box<Pod>),
    /// Make the pod; there is none.
    CreatePod(Box<Pod>),
    /// Change what may be changed in a running pod.
    PatchPod(Value),
    /// Remove the pod; the reason goes into the event.
    DeletePod(&'static str),
    /// Remove the pod although its machine does not answer, so that another machine can run the next one.
    FailOver {
        /// Name and version of the expired Lease. The pod stays if the Lease has changed since.
        lease: Option<(String, String)>,
        /// The standby that becomes the active replica.
        successor: Option<u8>,
    },
    /// Record which replica runs the program.
    Activate(u8),
    /// Remove a pod that signs nothing. `force` does not wait for its kubelet.
    RemovePod {
        pod: Box<Pod>,
        force: bool,
        why: &'static str,
    },
    /// Patches for the object with the name.
    PatchNamedPod(String, Value),
    PullImages(String, Value),
    PatchClaim(String, Value),
    /// Disrupt the pod as soon as the Network's other nodes allow it.
    Disrupt(Box<Disruption>),
    /// Store the next history. The later steps follow from the old one, so they are dropped if this succeeds.
    Record(Box<Transition>),
    /// Create the pod that pulls the next images.
    Download(Box<Pod>),
    /// Remove a Service that the spec no longer asks for.
    DeleteService(String),
}

/// When a step is applied. A phase begins after the previous one has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ApplyPhase {
    /// The objects that the pod needs and that do not depend on each other. They are written concurrently.
    Objects,
    /// The API server refuses a `RoleBinding` before its Role exists.
    RoleBinding,
    /// Reservations and the pod, in the order of the plan.
    Pod,
}

impl Step {
    /// A disruption that brings no shared change.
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
    /// What the pod will have in common with pods of other nodes.
    pub(crate) revision: SharedRevision,
    pub(crate) method: DisruptionMethod,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum DisruptionMethod {
    /// Remove the pod to make room for `pod`, if the API server accepts `pod`.
    ReplacePod {
        pod: Box<Pod>,
        /// Steps that reserve the hotkey of `pod`. If there are any, the old pod stays until the next reconcile.
        reserve: Vec<Step>,
    },
    /// Change the sidecar's image in the running pod. The user's containers are not restarted.
    RestartSidecar(Value),
    /// Remove the pod.
    StopPod,
    /// Remove a standby pod, to make room for the next one.
    StopStandby(Box<Pod>),
}
