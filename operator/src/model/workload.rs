//! A common representation of Validators and Miners, so that the rest of the operator can treat both alike.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use crds::v1alpha1::{
    AxonSpec, CheckpointSpec, FailoverSpec, KeyRef, Miner, Network, PodTemplate, ReservationHolder, SecretKeyRef,
    SidecarOverrides, SignerSpec, SourceSpec, StateSpec, StorageSpec, UpdatesSpec, Validator, WalletMode, WalletSpec,
    WatchdogSpec, WorkloadStatus, home,
};
use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ObjectReference, PodSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use sidecar_util::{Hotkey, MemberId};

use crate::model::labels;

/// Whether a workload is a Validator or a Miner.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Kind {
    Validator,
    Miner,
}

impl Kind {
    /// Returns the lower-case form used in labels, object names and the sidecar's command line.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Validator => "validator",
            Self::Miner => "miner",
        }
    }

    pub(crate) fn parse(word: &str) -> Option<Self> {
        [Self::Validator, Self::Miner].into_iter().find(|kind| kind.as_str() == word)
    }

    /// Returns the Kubernetes resource kind.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Validator => "Validator",
            Self::Miner => "Miner",
        }
    }
}

/// Identifies a workload in the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct WorkloadKey {
    pub(crate) kind: Kind,
    pub(crate) namespace: String,
    pub(crate) name: String,
}

impl WorkloadKey {
    /// Returns the key of the workload that holds a reservation.
    pub(crate) fn of_holder(holder: &ReservationHolder) -> Self {
        let kind = if holder.kind == Kind::Miner.name() { Kind::Miner } else { Kind::Validator };
        Self { kind, namespace: holder.namespace.clone(), name: holder.name.clone() }
    }

    /// Returns the name of the workload's pod, Services and ServiceAccount. It includes the kind, because a Validator
    /// and a Miner may have the same name.
    pub(crate) fn object_name(&self) -> String {
        format!("{}-{}", self.kind.as_str(), self.name)
    }

    /// Returns the name of the PVC for the workload's first hotkey.
    pub(crate) fn claim_name(&self) -> String {
        crds::v1alpha1::files::sidecar_claim(&self.object_name())
    }

    /// Returns `namespace/name`, the form shown to users.
    pub(crate) fn path(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

impl fmt::Display for WorkloadKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}/{}", self.kind.name(), self.namespace, self.name)
    }
}

/// The spec of a Validator or a Miner, in a common form.
#[derive(Debug, Clone, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent settings")]
pub(crate) struct WorkloadSpec {
    pub(crate) network: String,
    /// Secret with the hotkey, unless the hotkey is outside the cluster.
    pub(crate) secret: Option<SecretKeyRef>,
    /// Address of the hotkey, if the spec has it.
    pub(crate) hotkey: Option<String>,
    pub(crate) signer: SignerSpec,
    pub(crate) coldkey: Option<String>,
    pub(crate) template: PodTemplate,
    pub(crate) source: Option<SourceSpec>,
    pub(crate) wallet: Option<WalletSpec>,
    pub(crate) state: Option<StateSpec>,
    /// Whether only a Validator's `wallet` implies `state`. The volume is then not part of the pod's revision.
    pub(crate) is_state_implied: bool,
    pub(crate) watchdog: WatchdogSpec,
    pub(crate) updates: Option<UpdatesSpec>,
    pub(crate) allow_host_access: bool,
    pub(crate) axon: AxonSpec,
    pub(crate) storage: StorageSpec,
    pub(crate) sidecar: SidecarOverrides,
    pub(crate) suspend: bool,
    pub(crate) paused: bool,
    pub(crate) replicas: u8,
    pub(crate) failover: FailoverSpec,
    pub(crate) failover_after: Option<Duration>,
}

/// A file that the sidecar reads from a Secret or ConfigMap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct File {
    /// Field of the spec that names the object.
    pub(crate) field: &'static str,
    /// `Secret` or `ConfigMap`.
    pub(crate) kind: &'static str,
    pub(crate) object: String,
    pub(crate) key: String,
    /// Name of the file in the pod.
    pub(crate) name: &'static str,
}

pub(crate) const HOTKEY_FILE: &str = "hotkey";
pub(crate) const PASSWORD_FILE: &str = "password";
pub(crate) const DELEGATE_FILE: &str = "delegate";
pub(crate) const IDENTITY_FILE: &str = "identity";
pub(crate) const POLICY_FILE: &str = "policy.json";
pub(crate) const AUTHORITIES_FILE: &str = "ca.crt";

impl WorkloadSpec {
    pub(crate) fn wallet_mode(&self) -> Option<WalletMode> {
        self.wallet.as_ref().map(|wallet| wallet.mode)
    }

    /// Returns the checkpoint settings, or `None` unless the spec has `state` and a standby to copy it to.
    pub(crate) fn checkpoint(&self) -> Option<CheckpointSpec> {
        self.state.as_ref().filter(|_| self.replicas > 1).map(|state| state.checkpoint.unwrap_or_default())
    }

    /// The patterns in `state.exclude`.
    pub(crate) fn exclude(&self) -> &[String] {
        self.state.as_ref().map_or(&[], |state| &state.exclude)
    }

    /// Returns the names of the containers that mount the socket, the wallet and the state: those in
    /// `sidecar.containers`, or else the first container.
    pub(crate) fn programs(&self, template: &PodSpec) -> Vec<String> {
        let first = || template.containers.iter().take(1).map(|container| container.name.clone()).collect();
        self.sidecar.containers.clone().unwrap_or_else(first)
    }

    /// Returns whether a container of the template runs alongside the program, such as a database or a log shipper.
    pub(crate) fn is_side_container(&self, name: &str) -> bool {
        let template = self.template.spec.read();
        let native = template.init_containers.iter().flatten().filter(|one| one.restart_policy.is_some());
        let runs = template.containers.iter().chain(native).any(|container| container.name == name);
        runs && !self.programs(&template).iter().any(|program| program == name)
    }

    /// Returns the files for all keys and passwords. The hotkey file comes first, if the hotkey is stored in the
    /// cluster.
    pub(crate) fn key_files(&self) -> Vec<File> {
        let secret = |field, secret: &str, key: &str, name| File {
            field,
            kind: "Secret",
            object: secret.to_owned(),
            key: key.to_owned(),
            name,
        };
        let mut files = Vec::new();
        if let Some(SecretKeyRef { name, key, password_key }) = &self.secret {
            files.push(secret("hotkeySecretRef", name, key, HOTKEY_FILE));
            files
                .extend(password_key.iter().map(|key| secret("hotkeySecretRef.passwordKey", name, key, PASSWORD_FILE)));
        }
        if let Some(delegate) = &self.signer.delegate {
            let reference = &delegate.secret_ref;
            let field = "signer.delegate.secretRef";
            files.push(secret(field, &reference.name, reference.key_or("hotkey"), DELEGATE_FILE));
        }
        if let Some(remote) = &self.signer.remote {
            let reference = &remote.identity_secret_ref;
            let field = "signer.remote.identitySecretRef";
            files.push(secret(field, &reference.name, reference.key_or("identity"), IDENTITY_FILE));
        }
        files
    }

    /// Returns the user's files that the sidecar mounts from a `ConfigMap`.
    pub(crate) fn config_files(&self, network: &Network) -> Vec<File> {
        let file = |field, reference: &KeyRef, name: &'static str| File {
            field,
            kind: "ConfigMap",
            object: reference.name.clone(),
            key: reference.key_or(name).to_owned(),
            name,
        };
        let policy = self.signer.policy_ref.iter().map(|policy| file("signer.policyRef", policy, POLICY_FILE));
        let own = self.sidecar.ca_bundle.as_ref().map(|bundle| ("sidecar.caBundle", bundle));
        let of_network =
            network.spec.sidecar.ca_bundle.as_ref().map(|bundle| ("sidecar.caBundle of the Network", bundle));
        let authorities = own.or(of_network).map(|(field, bundle)| file(field, bundle, AUTHORITIES_FILE));
        policy.chain(authorities).collect()
    }
}

/// A Validator or Miner as read from the API server.
#[derive(Debug, Clone)]
pub(crate) struct Workload {
    pub(crate) key: WorkloadKey,
    pub(crate) uid: String,
    pub(crate) generation: Option<i64>,
    pub(crate) created: Timestamp,
    pub(crate) annotations: BTreeMap<String, String>,
    pub(crate) has_finalizer: bool,
    /// Number of the replica that runs the program, from the annotation [`labels::ACTIVE_REPLICA`].
    pub(crate) active_replica: Option<u8>,
    /// The Kubernetes node that the pod should prefer, from the annotation [`labels::PREFERRED_MACHINE`].
    pub(crate) preferred_kube_node: Option<String>,
    /// Whether the spec has instructions for the first start, which are not part of the revision. See
    /// [`labels::FIRST_START`].
    pub(crate) is_in_first_start: bool,
    /// Size of the PVC for imported volumes, from the annotation [`labels::VOLUMES_SIZE`].
    pub(crate) volumes_size: Option<Quantity>,
    pub(crate) spec: WorkloadSpec,
    pub(crate) status: WorkloadStatus,
    /// The object that Kubernetes events refer to.
    pub(crate) reference: ObjectReference,
    /// The owner reference for objects that the workload owns.
    pub(crate) owner: OwnerReference,
}

impl Workload {
    /// Returns whether this is a miner whose axon is exposed to peers.
    pub(crate) fn serves_axon(&self) -> bool {
        self.key.kind == Kind::Miner && self.spec.axon.exposure != crds::v1alpha1::AxonExposure::None
    }

    /// Returns whether the state volume stores all of `~/.bittensor`, besides `state.path`.
    pub(crate) fn keeps_bittensor(&self) -> bool {
        let spec = &self.spec;
        spec.source.is_some() || (self.key.kind == Kind::Validator && spec.wallet.is_some() && spec.state.is_some())
    }

    /// Returns the hotkey that is recorded in the status.
    pub(crate) fn recorded_hotkey(&self) -> Option<Hotkey> {
        self.status.hotkey.as_ref()?.parse().ok()
    }
}

/// The API types that are workloads: Validator and Miner.
pub(crate) trait WorkloadResource:
    Resource<DynamicType = (), Scope = NamespaceResourceScope>
    + Clone
    + fmt::Debug
    + Serialize
    + DeserializeOwned
    + Send
    + Sync
    + 'static
{
    /// Which kind this type is.
    const KIND: Kind;

    /// Returns the spec in the form that is common to both kinds.
    fn workload_spec(&self) -> WorkloadSpec;

    /// Returns the status, if one has been written.
    fn workload_status(&self) -> Option<&WorkloadStatus>;

    /// Returns the name of the workload's Network.
    fn network(&self) -> &str;

    /// Returns the kind, namespace and name that identify the workload in the cluster.
    fn key(&self) -> WorkloadKey {
        WorkloadKey { kind: Self::KIND, namespace: self.namespace().unwrap_or_default(), name: self.name_any() }
    }

    /// Returns the replica that runs the program, if one is recorded.
    fn active_replica(&self) -> Option<u8> {
        let number = self.annotations().get(labels::ACTIVE_REPLICA)?.parse().ok();
        number.filter(|number| Self::KIND == Kind::Validator && *number <= MemberId::REPLICA_MAX)
    }

    /// Extracts everything that a reconcile needs from the object itself.
    fn to_object(&self) -> Workload {
        Workload {
            key: self.key(),
            uid: self.uid().unwrap_or_default(),
            generation: self.meta().generation,
            created: self.creation_timestamp().map_or_default(|time| time.0),
            annotations: self.annotations().clone(),
            has_finalizer: self.finalizers().iter().any(|finalizer| finalizer == labels::FINALIZER),
            active_replica: self.active_replica(),
            preferred_kube_node: self.annotations().get(labels::PREFERRED_MACHINE).cloned(),
            is_in_first_start: self.annotations().contains_key(labels::FIRST_START),
            volumes_size: self.annotations().get(labels::VOLUMES_SIZE).cloned().map(Quantity),
            spec: self.workload_spec(),
            status: self.workload_status().cloned().unwrap_or_default(),
            reference: self.object_ref(&()),
            owner: self.controller_owner_ref(&()).expect("an object read from the API server has a name and a uid"),
        }
    }
}

fn state_of(state: Option<&StateSpec>, source: Option<&SourceSpec>) -> Option<StateSpec> {
    if source.is_some() { Some(StateSpec::with_source(state.cloned())) } else { state.cloned() }
}

impl WorkloadResource for Validator {
    const KIND: Kind = Kind::Validator;

    fn workload_spec(&self) -> WorkloadSpec {
        let spec = &self.spec;
        let mut state = state_of(spec.state.as_ref(), spec.source.as_ref());
        let programs = spec.sidecar.as_ref().and_then(|sidecar| sidecar.containers.as_deref());
        let is_state_implied =
            state.is_none() && spec.wallet.is_some() && home::needs_state_volume(&spec.template.spec.read(), programs);
        if is_state_implied {
            state = Some(StateSpec::implied());
        }
        WorkloadSpec {
            network: spec.network_ref.name.clone(),
            secret: spec.hotkey_secret_ref.clone(),
            hotkey: spec.hotkey.clone(),
            signer: spec.signer.clone().unwrap_or_default(),
            coldkey: spec.coldkey.clone(),
            template: spec.template.clone(),
            wallet: spec.wallet.clone(),
            source: spec.source.clone(),
            state,
            is_state_implied,
            watchdog: spec.watchdog.clone().unwrap_or_default(),
            updates: spec.updates.clone(),
            allow_host_access: spec.allow_host_access,
            axon: spec.axon.clone(),
            storage: spec.storage.clone(),
            sidecar: spec.sidecar.clone().unwrap_or_default(),
            suspend: spec.suspend,
            paused: spec.paused,
            replicas: spec.replicas.unwrap_or(1),
            failover: spec.failover.clone().unwrap_or_default(),
            failover_after: spec.failover_after_seconds.map(|seconds| Duration::from_secs(seconds.into())),
        }
    }

    fn workload_status(&self) -> Option<&WorkloadStatus> {
        self.status.as_ref()
    }

    fn network(&self) -> &str {
        &self.spec.network_ref.name
    }
}

impl WorkloadResource for Miner {
    const KIND: Kind = Kind::Miner;

    fn workload_spec(&self) -> WorkloadSpec {
        let spec = &self.spec;
        WorkloadSpec {
            network: spec.network_ref.name.clone(),
            secret: spec.hotkey_secret_ref.clone(),
            hotkey: spec.hotkey.clone(),
            signer: spec.signer.clone().unwrap_or_default(),
            coldkey: spec.coldkey.clone(),
            template: spec.template.clone(),
            wallet: spec.wallet.clone(),
            source: spec.source.clone(),
            state: state_of(spec.state.as_ref(), spec.source.as_ref()),
            is_state_implied: false,
            watchdog: spec.watchdog.clone().unwrap_or_default(),
            updates: spec.updates.clone(),
            allow_host_access: spec.allow_host_access,
            axon: spec.axon.clone(),
            storage: spec.storage.clone(),
            sidecar: spec.sidecar.clone().unwrap_or_default(),
            suspend: spec.suspend,
            paused: spec.paused,
            replicas: 1,
            failover: spec.failover.clone().unwrap_or_default(),
            failover_after: spec.failover_after_seconds.map(|seconds| Duration::from_secs(seconds.into())),
        }
    }

    fn workload_status(&self) -> Option<&WorkloadStatus> {
        self.status.as_ref()
    }

    fn network(&self) -> &str {
        &self.spec.network_ref.name
    }
}
