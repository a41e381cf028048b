//! Version `v1alpha1` of the group `mycelium.network`.

mod amount;
pub mod annotations;
mod axon;
mod common;
pub mod conditions;
mod crash;
mod failover;
pub mod files;
pub mod first_start;
pub mod hold;
pub mod home;
mod miner;
mod network;
mod neuron;
pub mod problems;
pub mod requests;
mod reservation;
pub mod restore;
mod revision;
mod signer;
pub mod source;
mod state;
mod status;
pub mod support;
mod updates;
mod validator;
mod wallet;
mod watchdog;
pub mod week;

pub use amount::TaoAmount;
pub use axon::{AxonExposure, AxonGateSpec, AxonSpec, RequestScheme};
pub use common::{
    KeyRef, NetworkRef, PodTemplate, PodTemplateMeta, PullPolicy, SecretKeyRef, SidecarOverrides, StorageRetention,
    StorageSpec,
};
pub use crash::CrashStatus;
pub use failover::{CheckpointSpec, CheckpointStatus, FailoverSpec, ReplicaStatus};
pub use miner::{Miner, MinerSpec};
pub use network::{
    BindingSpec, ChainSpec, DenialSpec, ExternalMemberSpec, GroupSpec, GroupTiming, JoinSpec, LimitSpec, MemberStatus,
    Network, NetworkChainStatus, NetworkGroupStatus, NetworkSpec, NetworkStatus, RemoteStoreSpec, RemoteValidatorSpec,
    RolloutSpec, SidecarSpec, StoreSpec, TierSpec, VoterStatus,
};
pub use neuron::neuron_status;
pub use requests::RequestsStatus;
pub use reservation::{HotkeyReservation, HotkeyReservationSpec, ReservationHolder};
pub use revision::{Change, Outcome, Phase, RevisionStatus, short_image};
pub use signer::{
    DelegateGrant, DelegateSpec, HotkeyScheme, MessageDomain, MessageForm, OtherCall, OtherCallName, RemoteSignerSpec,
    SignedCall, SignerPolicy, SignerRate, SignerRates, SignerSpec, WeightLimits,
};
pub use source::{SourceSecretRef, SourceSpec};
pub use state::StateSpec;
pub use status::{
    AxonStatus, GroupMemberStatus, LostCommitStatus, NeuronMechanismStatus, NeuronStatus, PodStatus, SidecarStatus,
    WorkloadStatus,
};
pub use updates::{AdditionalImage, Day, UpdateWindow, UpdatesSpec, UpdatesStatus};
pub use validator::{Validator, ValidatorSpec};
pub use wallet::{PYTHON_PREFIXES, WalletLibrary, WalletMode, WalletRefusal, WalletSpec, WalletStatus};
pub use watchdog::{DeadlineRule, Proof, WatchdogSpec, WatchdogStatus};

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{CustomResourceDefinition, JSON};
use kube::CustomResourceExt as _;

/// The API group of all resources, and the prefix of Mycelium's labels and annotations.
pub const GROUP: &str = "mycelium.network";

/// Returns all CRDs in the order of installation.
pub fn crds() -> Vec<CustomResourceDefinition> {
    vec![
        Network::crd(),
        unobserved_by_default(Validator::crd()),
        unobserved_by_default(Miner::crd()),
        HotkeyReservation::crd(),
    ]
}

/// Flux and Helm consider a resource without a status healthy. With this default, they wait for the operator.
fn unobserved_by_default(mut crd: CustomResourceDefinition) -> CustomResourceDefinition {
    let schema = crd.spec.versions[0].schema.as_mut().and_then(|schema| schema.open_api_v3_schema.as_mut());
    let status = schema.and_then(|schema| schema.properties.as_mut()?.get_mut("status"));
    status.expect("the resource has a status").default = Some(JSON(serde_json::json!({ "observedGeneration": -1 })));
    crd
}
