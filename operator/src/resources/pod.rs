//! Builds a workload's pod from the user's template and the sidecar, with the hashes that identify its revision.
//!
//! The hashes cover what users write, not the pod that the operator builds from it. An operator upgrade therefore does
//! not replace pods, unless `FORM` is increased.

use crds::v1alpha1::{AxonExposure, Network, first_start};
use k8s_openapi::api::core::v1::{
    Container, ContainerPort, EnvVar, LocalObjectReference, NodeSelectorRequirement, NodeSelectorTerm, Pod,
    PodAffinityTerm, PodAntiAffinity, PodSpec, PreferredSchedulingTerm, Toleration, WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::lease;
use super::ports::chain_port;
use super::sidecar::{
    SIDECAR_ID, SOCKET_DIR, SOCKET_VOLUME, mount, own_socket, sidecar, sidecar_image, snapshot_claim, store_tls_secret,
    volumes,
};
use super::{checkpoint, drain, mounts, owned_meta, raw_sockets, service_account, settings, source, variables};
use crate::model::labels;
use crate::model::workload::{Workload, WorkloadSpec};

/// The environment variable that gives the user's code the path of the sidecar's socket.
pub(super) const SOCKET_ENV: &str = "MYCELIUM_SOCKET";

/// The sidecar image to use if neither the workload nor its Network specifies one.
#[derive(Debug, Clone)]
pub(crate) struct DefaultImage {
    pub(crate) name: String,
    /// Names of the image's pull secrets, which must exist in each workload's namespace.
    pub(crate) pull_secrets: Vec<String>,
}

/// The inputs for building a pod, other than the workload itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PodContext<'a> {
    pub(crate) network: &'a Network,
    /// Sidecar image for Networks that do not specify one.
    pub(crate) default_image: &'a DefaultImage,
    /// Name of the signing Lease.
    pub(crate) lease: &'a str,
    /// Represents the chain and the hotkey in the revision hash.
    pub(crate) hotkey_id: &'a str,
    /// Name of the sidecar's PVC for this hotkey.
    pub(crate) claim: &'a str,
    /// Hash of the network file, or `None` while it is unknown, such as just after the operator starts.
    pub(crate) config_version: Option<&'a str>,
    pub(crate) settings: settings::ObservedSettings,
}

/// Version of the pod layout, which is part of the settings hash. Increase it if running pods must be replaced to
/// receive something that a new operator version adds.
const FORM: u32 = 1;
/// Version of what the operator adds to a pod without changing its revision, such as an implied volume. Increase it if a
/// rollback must not return to a manifest without the addition, once the same revision has run with it.
const DEFAULTS: &str = "1";

fn asked(workload: &Workload, context: PodContext<'_>) -> String {
    let WorkloadSpec { template, secret, hotkey, signer, axon, sidecar, wallet, state, .. } = &workload.spec;
    let mut lasting = json!({ "template": { "spec": template.spec }, "source": workload.spec.source });
    if workload.is_in_first_start {
        first_start::remove_instructions(&mut lasting);
    }
    let annotations = template.metadata.as_ref().map(|metadata| &metadata.annotations);
    let has_own_state = !workload.spec.is_state_implied;
    // Only the checkpoint container reads the patterns while the pod runs.
    let has_exclude = workload.spec.checkpoint().is_some() && !workload.spec.exclude().is_empty();
    let asked = json!({
        "spec": lasting["template"]["spec"],
        "secret": secret,
        "hostPort": (axon.exposure == AxonExposure::HostPort).then_some(axon.port),
        "sidecar": [json!(sidecar.containers), json!(sidecar.resources), json!(sidecar.log)],
        "lease": context.hotkey_id,
    });
    // Hash only where the policy comes from, because the sidecar reloads its content at run time.
    let policy = signer.policy.as_ref().map(|_| json!("inline")).or(signer.policy_ref.as_ref().map(|file| json!(file)));
    let later = [
        ("annotations", json!(annotations.filter(|annotations| !annotations.is_empty()))),
        ("hotkey", json!(hotkey.as_ref().filter(|_| secret.is_none()))),
        ("delegate", json!(signer.delegate)),
        ("remote", json!(signer.remote)),
        ("policy", json!(policy)),
        ("strictLease", json!(signer.strict_lease.then_some(true))),
        ("gate", json!(axon.gate.as_ref().map(|gate| (gate, axon.port)))),
        ("env", json!(Some(&sidecar.env).filter(|env| !env.is_empty()))),
        ("caBundle", json!(sidecar.ca_bundle)),
        ("otlpEndpoint", json!(sidecar.otlp_endpoint)),
        ("probeIntervalSeconds", json!(sidecar.probe_interval_seconds)),
        ("httpPort", json!(sidecar.http_port)),
        ("peerPort", json!(sidecar.peer_port)),
        ("chainPort", json!(sidecar.chain_port)),
        ("wallet", json!(wallet.as_ref().map(|wallet| (wallet, axon.program_port())))),
        ("state", json!(state.as_ref().filter(|_| has_own_state).map(|state| &state.path))),
        ("source", lasting["source"].take()),
        ("exclude", json!(has_exclude.then(|| workload.spec.exclude()))),
        ("checkpoint", json!(workload.spec.checkpoint().filter(|_| has_own_state))),
        ("drainSeconds", json!(axon.drain_seconds.filter(|_| workload.serves_axon()))),
    ];
    hash(with_present(asked, later))
}

fn made(workload: &Workload, context: PodContext<'_>) -> String {
    let (own, of_network) = (&workload.spec.sidecar, &context.network.spec.sidecar);
    let endpoint = variables::endpoint(workload, context.network);
    let allow_private_addresses = context.network.spec.allows_private_addresses();
    let made = json!({
        "form": FORM,
        "resources": own.resources.as_ref().or(of_network.resources.as_ref()),
        "pullPolicy": of_network.image_pull_policy,
        "pullSecrets": context.default_image.pull_secrets,
    });
    let later = [
        ("imagePullSecrets", json!(Some(&of_network.image_pull_secrets).filter(|secrets| !secrets.is_empty()))),
        ("env", json!(Some(&of_network.env).filter(|env| !env.is_empty()))),
        ("caBundle", json!(of_network.ca_bundle.as_ref().filter(|_| own.ca_bundle.is_none()))),
        ("snapshotClaim", json!(snapshot_claim(workload, context.network))),
        ("storeTlsSecret", json!(store_tls_secret(workload, context.network))),
        ("otlpEndpoint", json!(of_network.otlp_endpoint.as_ref().filter(|_| own.otlp_endpoint.is_none()))),
        (
            "probeIntervalSeconds",
            json!(of_network.probe_interval_seconds.filter(|_| own.probe_interval_seconds.is_none())),
        ),
        // These values reach the user's code as environment variables, which it reads only at startup.
        ("wallet", json!(workload.spec.wallet.as_ref().map(|_| (endpoint, allow_private_addresses)))),
        ("chainPort", json!(chain_port(&workload.spec, context.network).filter(|_| own.chain_port.is_none()))),
    ];
    hash(with_present(made, later))
}

/// Adds the non-null entries to `value`. A field that was introduced in a later version thus changes the hash only if
/// it is set, so an operator upgrade does not replace existing pods.
fn with_present<const N: usize>(mut value: Value, later: [(&str, Value); N]) -> Value {
    for (name, entry) in later.into_iter().filter(|(_, entry)| !entry.is_null()) {
        value[name] = entry;
    }
    value
}

/// Returns a short hash of a JSON value. The keys are sorted first, because their order depends on how `serde_json` was
/// built.
pub(crate) fn hash(mut value: Value) -> String {
    value.sort_all_objects();
    hex::encode(&Sha256::digest(value.to_string())[..8])
}

/// Builds the desired pod for a workload.
pub(crate) fn pod(workload: &Workload, context: PodContext<'_>) -> Pod {
    let mut spec = workload.spec.template.spec.read();
    add_defaults(workload, &mut spec);
    raw_sockets::forbid(&mut spec);
    add_spread(workload, &mut spec);
    add_tolerations(workload, &mut spec);
    source::add(workload, &mut spec);
    add_socket(workload, &mut spec);
    mounts::add(workload, &mut spec);
    variables::add(workload, context.network, &mut spec);
    add_axon_port(workload, &mut spec);
    drain::add(workload, &mut spec);
    add_pull_secrets(&context.default_image.pull_secrets, &mut spec);
    let of_network = context.network.spec.sidecar.image_pull_secrets.iter().map(|secret| secret.name.clone());
    add_pull_secrets(&of_network.collect::<Vec<_>>(), &mut spec);
    spec.volumes.get_or_insert_default().extend(volumes(workload, context));
    // The sidecar is the first init container, so that the user's init containers can use it too.
    let sidecar = sidecar(workload, context);
    let checkpoint = checkpoint::containers(workload, &spec, &sidecar);
    spec.init_containers.get_or_insert_default().splice(0..0, [sidecar].into_iter().chain(checkpoint));

    let mut metadata = owned_meta(workload, workload.key.object_name());
    let template = workload.spec.template.metadata.clone().unwrap_or_default();
    let mut annotations = template.annotations;
    let mut all_labels = template.labels;
    if !all_labels.is_empty() {
        annotations.insert(labels::TEMPLATE_LABELS.into(), all_labels.keys().cloned().collect::<Vec<_>>().join(","));
    }
    all_labels.extend(metadata.labels.take().unwrap_or_default());
    metadata.labels = Some(all_labels);

    annotations.insert(labels::SPEC_HASH.into(), asked(workload, context));
    annotations.insert(labels::SETTINGS_HASH.into(), made(workload, context));
    annotations.insert(labels::SIDECAR_IMAGE.into(), sidecar_image(workload, context.network, context.default_image));
    annotations.insert(labels::POD_DEFAULTS.into(), DEFAULTS.into());
    annotations.insert(labels::AXON_PORT.into(), workload.spec.axon.pod_port().to_string());
    if workload.spec.checkpoint().is_some() && workload.spec.source.is_some() {
        annotations.insert(labels::CHECKPOINTS_SOURCE.into(), "true".into());
    }
    if let Some(version) = context.config_version {
        annotations.insert(labels::CONFIG_VERSION.into(), version.to_owned());
    }
    if let Some(settings) = settings::version(workload, context.settings) {
        annotations.insert(labels::SETTINGS_VERSION.into(), settings);
    }
    metadata.annotations = Some(annotations);
    let mut pod = Pod { metadata, spec: Some(spec), status: None };
    lease::assign(&mut pod, context.lease);
    pod
}

fn add_defaults(workload: &Workload, spec: &mut PodSpec) {
    spec.service_account_name = Some(service_account::of_pod(workload));
    // By default, only the sidecar can access the API server. It has its own token mount.
    spec.automount_service_account_token.get_or_insert(false);
    spec.enable_service_links.get_or_insert(false);
    if spec.host_network == Some(true) {
        // Otherwise the sidecar could not resolve the names of other validators, or of an in-cluster chain endpoint.
        spec.dns_policy.get_or_insert_with(|| "ClusterFirstWithHostNet".into());
    }
    let security = spec.security_context.get_or_insert_default();
    security.fs_group.get_or_insert(SIDECAR_ID);
    security.fs_group_change_policy.get_or_insert_with(|| "OnRootMismatch".into());
}

/// Tolerates unreachable and not-ready Kubernetes nodes if failover is enabled. Kubernetes would otherwise evict the
/// pod five minutes after its kubelet stops responding, even if the pod is still signing. The signing Lease determines
/// when to fail over instead.
fn add_tolerations(workload: &Workload, spec: &mut PodSpec) {
    let taints = ["node.kubernetes.io/unreachable", "node.kubernetes.io/not-ready"];
    for taint in taints.into_iter().filter(|_| workload.spec.failover.enabled) {
        let tolerations = spec.tolerations.get_or_insert_default();
        if !tolerations.iter().any(|own| own.key.as_deref() == Some(taint)) {
            let (operator, effect) = (Some("Exists".into()), Some("NoExecute".into()));
            tolerations.push(Toleration { key: Some(taint.into()), operator, effect, ..Toleration::default() });
        }
    }
}

/// Asks the scheduler to spread a Network's workloads of the same kind across Kubernetes nodes and zones, where
/// possible. A template with its own topology spread constraints or pod anti-affinity is left unchanged.
///
/// This uses anti-affinity, because topology spread constraints would not score a Kubernetes node without a zone label
/// at all, not even by hostname.
fn add_spread(workload: &Workload, spec: &mut PodSpec) {
    if spec.topology_spread_constraints.is_some() {
        return;
    }
    let same = [(labels::NETWORK, workload.spec.network.as_str()), (labels::KIND, workload.key.kind.as_str())];
    let same = same.map(|(label, value)| (label.to_owned(), value.to_owned()));
    let apart = |(topology, weight): (&str, i32)| WeightedPodAffinityTerm {
        weight,
        pod_affinity_term: PodAffinityTerm {
            topology_key: topology.into(),
            label_selector: Some(LabelSelector { match_labels: Some(same.clone().into()), match_expressions: None }),
            ..PodAffinityTerm::default()
        },
    };
    let terms = [("kubernetes.io/hostname", 100), ("topology.kubernetes.io/zone", 50)].map(apart);
    spec.affinity.get_or_insert_default().pod_anti_affinity.get_or_insert_with(|| PodAntiAffinity {
        preferred_during_scheduling_ignored_during_execution: Some(terms.into()),
        ..PodAntiAffinity::default()
    });
}

/// Adds a node affinity for a Kubernetes node. It is only a preference, so that it never blocks a failover, and it is
/// not part of the revision.
pub(crate) fn prefer_kube_node(mut pod: Pod, kube_node: Option<&String>) -> Pod {
    if let Some((kube_node, spec)) = kube_node.zip(pod.spec.as_mut()) {
        let values = Some(vec![kube_node.clone()]);
        let rule = NodeSelectorRequirement { key: "metadata.name".into(), operator: "In".into(), values };
        let preference = NodeSelectorTerm { match_fields: Some(vec![rule]), match_expressions: None };
        let affinity = spec.affinity.get_or_insert_default().node_affinity.get_or_insert_default();
        let terms = affinity.preferred_during_scheduling_ignored_during_execution.get_or_insert_default();
        terms.push(PreferredSchedulingTerm { weight: 100, preference });
    }
    pod
}

fn add_pull_secrets(names: &[String], spec: &mut PodSpec) {
    for name in names {
        let secret = LocalObjectReference { name: name.clone() };
        let secrets = spec.image_pull_secrets.get_or_insert_default();
        if !secrets.contains(&secret) {
            secrets.push(secret);
        }
    }
}

/// Returns the containers and init containers that run the template's images.
pub(crate) fn program_containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    let all = pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    all.filter(|container| container.name != labels::SIDECAR && !checkpoint::is_own(container))
}

/// Returns the containers and init containers whose names are in `names`.
pub(crate) fn named<'a>(spec: &'a mut PodSpec, names: &'a [String]) -> impl Iterator<Item = &'a mut Container> {
    let all = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
    all.filter(|container| names.contains(&container.name))
}

/// Mounts the sidecar's socket into the containers in `sidecar.containers`, or into the first container by default. The
/// mount is read-only, so that only the sidecar can replace the socket.
fn add_socket(workload: &Workload, spec: &mut PodSpec) {
    let names = workload.spec.programs(spec);
    for container in named(spec, &names) {
        container.volume_mounts.get_or_insert_default().push(mount(SOCKET_VOLUME, SOCKET_DIR, true));
        let env = container.env.get_or_insert_default();
        if !env.iter().any(|variable| variable.name == SOCKET_ENV) {
            let is_first = names.first() == Some(&container.name);
            let socket = if is_first { format!("{SOCKET_DIR}/sidecar.sock") } else { own_socket(&container.name) };
            env.push(EnvVar { name: SOCKET_ENV.into(), value: Some(socket), ..EnvVar::default() });
        }
    }
}

/// Adds the host port for `HostPort` exposure to the container that declares the axon's port, or else to the first
/// container. This also applies to the axon gate's port: the kubelet does not map the ports of init containers such as
/// the sidecar, and all containers share one network namespace.
fn add_axon_port(workload: &Workload, spec: &mut PodSpec) {
    let axon = &workload.spec.axon;
    if axon.exposure != AxonExposure::HostPort {
        return;
    }
    let listens =
        |container: &Container| container.ports.iter().flatten().any(|port| port.container_port == axon.pod_port());
    let index = spec.containers.iter().position(listens).unwrap_or(0);
    let Some(container) = spec.containers.get_mut(index) else { return };
    let ports = container.ports.get_or_insert_default();
    match ports.iter_mut().find(|port| port.container_port == axon.pod_port()) {
        Some(port) => port.host_port = Some(axon.port),
        None => ports.push(ContainerPort {
            container_port: axon.pod_port(),
            host_port: Some(axon.port),
            ..ContainerPort::default()
        }),
    }
}

/// Returns the name of each ConfigMap that a pod mounts as a volume or has in an `envFrom`.
pub(crate) fn config_map_names(spec: &PodSpec) -> impl Iterator<Item = &str> {
    let volumes = spec.volumes.iter().flatten().filter_map(|volume| Some(&*volume.config_map.as_ref()?.name));
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let sources = containers.flat_map(|container| container.env_from.iter().flatten());
    volumes.chain(sources.filter_map(|source| Some(&*source.config_map_ref.as_ref()?.name)))
}

/// Returns the network file version from a pod's annotation.
pub(crate) fn config_version_of(pod: &Pod) -> Option<&str> {
    pod.annotations().get(labels::CONFIG_VERSION).map(String::as_str)
}
