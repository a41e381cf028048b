//! The sidecar container in a workload's pod, and its volumes.

use std::collections::BTreeMap;
use std::time::Duration;

use crds::v1alpha1::{DelegateGrant, HotkeyScheme, Network, RequestScheme};
use k8s_openapi::api::core::v1::{
    Capabilities, ConfigMapProjection, ConfigMapVolumeSource, Container, ContainerPort, DownwardAPIProjection,
    DownwardAPIVolumeFile, EmptyDirVolumeSource, EnvVar, HTTPGetAction, KeyToPath, ObjectFieldSelector,
    PersistentVolumeClaimVolumeSource, Pod, Probe, ProjectedVolumeSource, ResourceRequirements, SeccompProfile,
    SecretProjection, SecretVolumeSource, SecurityContext, ServiceAccountTokenProjection, Volume, VolumeMount,
    VolumeProjection,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use sidecar_util::access::SIZE_MIB_DEFAULT;

use super::pod::{DefaultImage, PodContext};
use super::ports::{SidecarPorts, chain_port};
use super::variables::field_variable;
use super::{config_map, settings, wallet};
use crate::model::revision::Revision;
use crate::model::workload::{
    AUTHORITIES_FILE, DELEGATE_FILE, File, HOTKEY_FILE, IDENTITY_FILE, Kind, PASSWORD_FILE, POLICY_FILE, Workload,
};
use crate::model::{labels, quantity};

/// User and group ID of the sidecar. The group also owns the socket, so that containers with other users can access it.
pub(crate) const SIDECAR_ID: i64 = crds::v1alpha1::files::SIDECAR_ID;

/// Volume names with this prefix are reserved for Mycelium.
pub(crate) const VOLUME_PREFIX: &str = "mycelium-";
const CONFIG_VOLUME: &str = "mycelium-config";
pub(crate) const HOTKEY_VOLUME: &str = crds::v1alpha1::files::HOTKEY_VOLUME;
pub(crate) const SOCKET_VOLUME: &str = "mycelium-socket";
pub(crate) const STATE_VOLUME: &str = crds::v1alpha1::files::SIDECAR_VOLUME;
const API_VOLUME: &str = "mycelium-api";
const SETTINGS_VOLUME: &str = "mycelium-settings";
const POLICY_VOLUME: &str = "mycelium-policy";
const AUTHORITIES_VOLUME: &str = "mycelium-authorities";
const SNAPSHOTS_VOLUME: &str = "mycelium-snapshots";
const STORE_TLS_VOLUME: &str = "mycelium-store-tls";

const CONFIG_DIR: &str = "/etc/mycelium";
const HOTKEY_DIR: &str = "/var/run/secrets/mycelium";
pub(crate) const SOCKET_DIR: &str = "/run/mycelium";
const STATE_DIR: &str = crds::v1alpha1::files::SIDECAR_DIR;
const SETTINGS_DIR: &str = "/etc/mycelium-node";
const POLICY_DIR: &str = "/etc/mycelium-policy";
const SNAPSHOTS_DIR: &str = "/var/lib/mycelium-snapshots";
pub(super) const SNAPSHOTS_ENV: &str = "MYCELIUM_SNAPSHOT_DIR";
const STORE_TLS_DIR: &str = "/var/run/secrets/mycelium-store-tls";
const AUTHORITIES_DIR: &str = "/etc/mycelium-authorities";
/// Directory of the public CA certificates in the sidecar image.
const PUBLIC_AUTHORITIES_DIR: &str = "/etc/ssl/certs";
/// The standard directory in which Kubernetes clients look for their credentials.
const API_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Lifetime of the service account token, the same as for automatically mounted tokens. The kubelet renews the token
/// before it expires.
const TOKEN_SECONDS: i64 = 3607;
/// Lifetime of the sidecar's service account token, as a `Duration`.
pub(crate) const TOKEN_LIFETIME: Duration = Duration::from_secs(TOKEN_SECONDS.unsigned_abs());

/// Returns the sidecar image from the workload, else from the Network, else the operator's default.
pub(crate) fn sidecar_image(workload: &Workload, network: &Network, default_image: &DefaultImage) -> String {
    let own = workload.spec.sidecar.image.as_ref();
    own.or(network.spec.sidecar.image.as_ref()).unwrap_or(&default_image.name).clone()
}

/// Gives another image to each container that runs the pod's sidecar image. The pod's annotations stay as they are.
pub(crate) fn replace_image(pod: &mut Pod, image: &str) {
    let old = Revision::of(pod).shared.sidecar;
    let Some(spec) = &mut pod.spec else { return };
    // A standby also runs the sidecar image in place of the user's containers.
    for container in spec.init_containers.iter_mut().flatten().chain(&mut spec.containers) {
        if container.image.as_ref() == Some(&old) {
            container.image = Some(image.into());
        }
    }
}

pub(crate) fn volumes(workload: &Workload, context: PodContext<'_>) -> Vec<Volume> {
    let mut volumes = vec![
        Volume {
            name: CONFIG_VOLUME.into(),
            config_map: Some(ConfigMapVolumeSource {
                name: config_map::name(&workload.spec.network),
                ..ConfigMapVolumeSource::default()
            }),
            ..Volume::default()
        },
        Volume {
            name: HOTKEY_VOLUME.into(),
            projected: Some(ProjectedVolumeSource {
                default_mode: Some(0o440),
                sources: Some(workload.spec.key_files().into_iter().map(from_secret).collect()),
            }),
            ..Volume::default()
        },
        Volume {
            name: SETTINGS_VOLUME.into(),
            config_map: Some(ConfigMapVolumeSource {
                name: settings::name(&workload.key),
                // Always mount the ConfigMap, so that adding the first setting does not need a new pod.
                optional: Some(true),
                ..ConfigMapVolumeSource::default()
            }),
            ..Volume::default()
        },
        Volume {
            name: SOCKET_VOLUME.into(),
            empty_dir: Some(EmptyDirVolumeSource {
                medium: Some("Memory".into()),
                size_limit: Some(Quantity("1Mi".into())),
            }),
            ..Volume::default()
        },
        Volume {
            name: STATE_VOLUME.into(),
            persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
                claim_name: context.claim.to_owned(),
                read_only: None,
            }),
            ..Volume::default()
        },
        Volume { name: API_VOLUME.into(), projected: Some(api_access()), ..Volume::default() },
    ];
    volumes.extend(workload.spec.config_files(context.network).into_iter().map(from_config_map));
    volumes.extend(snapshot_claim(workload, context.network).map(|claim| Volume {
        name: SNAPSHOTS_VOLUME.into(),
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource {
            claim_name: claim.to_owned(),
            read_only: None,
        }),
        ..Volume::default()
    }));
    volumes.extend(store_tls_secret(workload, context.network).map(|secret| Volume {
        name: STORE_TLS_VOLUME.into(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(secret.to_owned()),
            default_mode: Some(0o440),
            // A missing certificate must not stop a validator.
            optional: Some(true),
            items: None,
        }),
        ..Volume::default()
    }));
    volumes
}

/// Returns the name of the Secret with the TLS certificate that a validator presents to store clients that use a token.
pub(super) fn store_tls_secret<'a>(workload: &Workload, network: &'a Network) -> Option<&'a str> {
    network.spec.store.tls_secret.as_deref().filter(|_| workload.key.kind == Kind::Validator)
}

/// Returns the name of the PVC for a validator's snapshots, if they are not stored on its own volume.
pub(super) fn snapshot_claim<'a>(workload: &Workload, network: &'a Network) -> Option<&'a str> {
    let snapshots = network.spec.store.snapshots.as_ref().filter(|_| workload.key.kind == Kind::Validator)?;
    snapshots.claim.as_deref()
}

/// Returns the volume name and mount directory for one of the user's files.
fn place_of(file: &File) -> (&'static str, &'static str) {
    if file.name == POLICY_FILE { (POLICY_VOLUME, POLICY_DIR) } else { (AUTHORITIES_VOLUME, AUTHORITIES_DIR) }
}

fn from_config_map(file: File) -> Volume {
    Volume {
        name: place_of(&file).0.into(),
        config_map: Some(ConfigMapVolumeSource {
            name: file.object,
            items: Some(vec![KeyToPath { key: file.key, path: file.name.into(), mode: None }]),
            ..ConfigMapVolumeSource::default()
        }),
        ..Volume::default()
    }
}

fn from_secret(file: File) -> VolumeProjection {
    let items = vec![KeyToPath { key: file.key, path: file.name.into(), mode: None }];
    let secret = SecretProjection { name: file.object, items: Some(items), optional: None };
    VolumeProjection { secret: Some(secret), ..VolumeProjection::default() }
}

/// Builds the equivalent of the automatic service account token volume, so that it can be mounted in the sidecar only.
fn api_access() -> ProjectedVolumeSource {
    let token = ServiceAccountTokenProjection {
        path: "token".into(),
        expiration_seconds: Some(TOKEN_SECONDS),
        ..ServiceAccountTokenProjection::default()
    };
    let authority = ConfigMapProjection {
        name: "kube-root-ca.crt".into(),
        items: Some(vec![KeyToPath { key: "ca.crt".into(), path: "ca.crt".into(), mode: None }]),
        ..ConfigMapProjection::default()
    };
    let namespace = DownwardAPIVolumeFile {
        path: "namespace".into(),
        field_ref: Some(ObjectFieldSelector { field_path: "metadata.namespace".into(), api_version: None }),
        ..DownwardAPIVolumeFile::default()
    };
    let sources = vec![
        VolumeProjection { service_account_token: Some(token), ..VolumeProjection::default() },
        VolumeProjection { config_map: Some(authority), ..VolumeProjection::default() },
        VolumeProjection {
            downward_api: Some(DownwardAPIProjection { items: Some(vec![namespace]) }),
            ..VolumeProjection::default()
        },
    ];
    ProjectedVolumeSource { default_mode: Some(0o440), sources: Some(sources) }
}

/// Returns the sidecar flags that depend on optional spec fields.
fn optional_args(workload: &Workload, network: &Network) -> Vec<String> {
    let (spec, of_network) = (&workload.spec, &network.spec.sidecar);
    let mut args = Vec::new();
    if spec.secret.is_some() {
        args.push(format!("--hotkey-file={HOTKEY_DIR}/{HOTKEY_FILE}"));
    } else {
        args.extend(spec.hotkey.iter().map(|hotkey| format!("--hotkey={hotkey}")));
    }
    if spec.secret.as_ref().is_some_and(|secret| secret.password_key.is_some()) {
        args.push(format!("--hotkey-password-file={HOTKEY_DIR}/{PASSWORD_FILE}"));
    }
    if let Some(delegate) = &spec.signer.delegate {
        args.push(format!("--delegate-key-file={HOTKEY_DIR}/{DELEGATE_FILE}"));
        args.push(match delegate.grant {
            DelegateGrant::Weights => "--delegate-grant=weights".into(),
            DelegateGrant::Proxy => "--delegate-grant=proxy".into(),
        });
    }
    if let Some(remote) = &spec.signer.remote {
        args.push(format!("--remote-signer={}", remote.address));
        args.push(format!("--remote-signer-id={}", remote.id));
        args.push(format!("--identity-file={HOTKEY_DIR}/{IDENTITY_FILE}"));
        args.push(match remote.scheme {
            HotkeyScheme::Sr25519 => "--hotkey-scheme=sr25519".into(),
            HotkeyScheme::Ed25519 => "--hotkey-scheme=ed25519".into(),
        });
    }
    let policy = match (&spec.signer.policy, &spec.signer.policy_ref) {
        (Some(_), _) => Some(SETTINGS_DIR),
        (None, Some(_)) => Some(POLICY_DIR),
        (None, None) => None,
    };
    args.extend(policy.map(|folder| format!("--signer-policy={folder}/{POLICY_FILE}")));
    args.extend(gate_args(workload));
    args.extend(wallet::sidecar_args(spec));
    let endpoint = spec.sidecar.otlp_endpoint.as_ref().or(of_network.otlp_endpoint.as_ref());
    args.extend(endpoint.map(|endpoint| format!("--otlp-endpoint={endpoint}")));
    let interval = spec.sidecar.probe_interval_seconds.or(of_network.probe_interval_seconds);
    args.extend(interval.map(|seconds| format!("--probe-interval-s={seconds}")));
    args
}

/// Returns the socket path for any container in `sidecar.containers` except the first. The sidecar tracks request
/// counts and idempotency keys separately for each socket.
pub(crate) fn own_socket(container: &str) -> String {
    format!("{SOCKET_DIR}/containers/{container}.sock")
}

fn gate_args(workload: &Workload) -> Vec<String> {
    let axon = &workload.spec.axon;
    let Some(gate) = &axon.gate else { return Vec::new() };
    let mut args = vec![
        format!("--axon-listen=[::]:{}", gate.port),
        format!("--axon-upstream=http://127.0.0.1:{}", axon.program_port()),
    ];
    if let Some(schemes) = &gate.schemes {
        let name = |scheme: &RequestScheme| match scheme {
            RequestScheme::Btauth => "btauth",
            RequestScheme::FiberPlain => "plain",
            RequestScheme::FiberEncrypted => "encrypted",
            RequestScheme::Dendrite => "dendrite",
            RequestScheme::Epistula => "epistula",
        };
        args.push(format!("--axon-schemes={}", schemes.iter().map(name).collect::<Vec<_>>().join(",")));
        let of_fiber =
            schemes.iter().find(|scheme| matches!(scheme, RequestScheme::FiberPlain | RequestScheme::FiberEncrypted));
        args.extend(of_fiber.map(|scheme| format!("--fiber-scheme={}", name(scheme))));
    }
    args
}

fn env(workload: &Workload, network: &Network) -> Vec<EnvVar> {
    let set = |name: &str, value: String| EnvVar { name: name.into(), value: Some(value), ..EnvVar::default() };
    let mut env = vec![set("MYCELIUM_SETTINGS", format!("{SETTINGS_DIR}/{}", settings::SETTINGS_FILE))];
    if workload.spec.sidecar.ca_bundle.is_some() || network.spec.sidecar.ca_bundle.is_some() {
        env.push(set("SSL_CERT_FILE", format!("{AUTHORITIES_DIR}/{AUTHORITIES_FILE}")));
        env.push(set("SSL_CERT_DIR", PUBLIC_AUTHORITIES_DIR.into()));
    }
    if snapshot_claim(workload, network).is_some() {
        env.push(set(SNAPSHOTS_ENV, format!("{SNAPSHOTS_DIR}/{}", workload.key.name)));
    }
    env.extend(store_tls_secret(workload, network).map(|_| set("MYCELIUM_STORE_TLS_DIR", STORE_TLS_DIR.into())));
    env.extend(
        chain_port(&workload.spec, network).map(|port| set("MYCELIUM_CHAIN_LISTEN", format!("127.0.0.1:{port}"))),
    );
    if workload.spec.wallet.as_ref().is_some_and(|wallet| wallet.strict) {
        env.push(set("MYCELIUM_WALLET_STRICT", "true".into()));
    }
    if workload.spec.signer.strict_lease {
        env.push(set("MYCELIUM_STRICT_LEASE", "true".into()));
    }
    // This is a variable of the pod, so that a new sidecar image does not change what a running pod may sign.
    env.push(set("MYCELIUM_PROTECT_FUNDS", "true".into()));
    env.push(field_variable("MYCELIUM_MACHINE", "spec.nodeName"));
    match &workload.spec.axon.gate {
        Some(gate) => env.extend(gate.max_body_mib.map(|size| set("MYCELIUM_AXON_BODY_MAX_MIB", size.to_string()))),
        // Check the axon at the pod's IP address, because peers cannot reach code that listens only on 127.0.0.1.
        None if workload.serves_axon() => {
            env.push(field_variable("MYCELIUM_POD_IP", "status.podIP"));
            env.push(set("MYCELIUM_AXON_PROGRAM", format!("$(MYCELIUM_POD_IP):{}", workload.spec.axon.port)));
        }
        None => {}
    }
    let sockets: Vec<_> =
        workload.spec.sidecar.containers.iter().flatten().skip(1).map(|name| own_socket(name)).collect();
    if !sockets.is_empty() {
        env.push(set("MYCELIUM_CONTAINER_SOCKETS", sockets.join(",")));
    }
    env.extend(workload.spec.sidecar.log.clone().map(|filter| set("MYCELIUM_LOG", filter)));
    for variable in network.spec.sidecar.env.iter().chain(&workload.spec.sidecar.env) {
        env.retain(|earlier| earlier.name != variable.name);
        env.push(variable.clone());
    }
    env
}

pub(crate) fn sidecar(workload: &Workload, context: PodContext<'_>) -> Container {
    let own_ports = SidecarPorts::of_spec(&workload.spec);
    let probe = |path| probe(path, own_ports.http);
    let mut args = vec![
        "run".to_owned(),
        format!("--kind={}", workload.key.kind.as_str()),
        format!("--config={CONFIG_DIR}/{}", config_map::FILE),
        format!("--socket={SOCKET_DIR}/sidecar.sock"),
        format!("--listen=[::]:{}", own_ports.http),
        format!("--peer-listen=[::]:{}", own_ports.peer),
        format!("--data-dir={STATE_DIR}"),
    ];
    args.extend(optional_args(workload, context.network));
    let mut mounts = vec![
        mount(CONFIG_VOLUME, CONFIG_DIR, true),
        mount(HOTKEY_VOLUME, HOTKEY_DIR, true),
        mount(SOCKET_VOLUME, SOCKET_DIR, false),
        mount(STATE_VOLUME, STATE_DIR, false),
        mount(API_VOLUME, API_DIR, true),
        mount(SETTINGS_VOLUME, SETTINGS_DIR, true),
    ];
    mounts.extend(workload.spec.config_files(context.network).iter().map(|file| {
        let (volume, folder) = place_of(file);
        mount(volume, folder, true)
    }));
    mounts.extend(snapshot_claim(workload, context.network).map(|_| mount(SNAPSHOTS_VOLUME, SNAPSHOTS_DIR, false)));
    mounts.extend(store_tls_secret(workload, context.network).map(|_| mount(STORE_TLS_VOLUME, STORE_TLS_DIR, true)));
    mounts.extend(wallet::sidecar_mounts(&workload.spec));
    let mut ports = own_ports.container_ports();
    ports.extend(workload.spec.axon.gate.as_ref().map(|gate| ContainerPort {
        name: Some("mycelium-axon".into()),
        container_port: gate.port,
        ..ContainerPort::default()
    }));
    let of_network = &context.network.spec.sidecar;
    Container {
        name: labels::SIDECAR.into(),
        image: Some(sidecar_image(workload, context.network, context.default_image)),
        image_pull_policy: of_network.image_pull_policy.map(|policy| policy.as_str().into()),
        // A native sidecar starts before the user's containers, stops after them, and restarts independently.
        restart_policy: Some("Always".into()),
        args: Some(args),
        env: Some(env(workload, context.network)),
        ports: Some(ports),
        volume_mounts: Some(mounts),
        // The last log line explains why the sidecar exited, and the `Ready` condition quotes it.
        termination_message_policy: Some("FallbackToLogsOnError".into()),
        resources: Some(
            workload
                .spec
                .sidecar
                .resources
                .clone()
                .or_else(|| of_network.resources.clone())
                .unwrap_or_else(|| default_resources(workload, context.network)),
        ),
        // The user's containers wait only for the socket, because a chain outage must not prevent them from starting.
        startup_probe: Some(Probe {
            period_seconds: Some(1),
            timeout_seconds: Some(10),
            failure_threshold: Some(600),
            ..probe("/healthz")
        }),
        // Allow five minutes, because a sidecar on a busy server responds slowly and a restart would only add load.
        liveness_probe: Some(Probe {
            period_seconds: Some(10),
            timeout_seconds: Some(10),
            failure_threshold: Some(30),
            ..probe("/healthz")
        }),
        readiness_probe: Some(Probe {
            period_seconds: Some(2),
            timeout_seconds: Some(10),
            failure_threshold: Some(2),
            ..probe("/readyz")
        }),
        security_context: Some(SecurityContext {
            run_as_non_root: Some(true),
            run_as_user: Some(SIDECAR_ID),
            run_as_group: Some(SIDECAR_ID),
            allow_privilege_escalation: Some(false),
            read_only_root_filesystem: Some(true),
            capabilities: Some(Capabilities { drop: Some(vec!["ALL".into()]), add: None }),
            seccomp_profile: Some(SeccompProfile { type_: "RuntimeDefault".into(), localhost_profile: None }),
            ..SecurityContext::default()
        }),
        ..Container::default()
    }
}

/// Returns the store size in MiB that determines a workload's memory and volume size. Miners and smaller stores use the
/// default size.
pub(super) fn store_mib(workload: &Workload, network: &Network) -> u32 {
    let size = network.spec.store.size_mib.filter(|_| workload.key.kind == Kind::Validator);
    size.unwrap_or_default().max(SIZE_MIB_DEFAULT)
}

/// Returns the sidecar's default requests and limits. In measurements with 1,024 neurons, a sidecar stays far below
/// both. Decrypting a hotkey file briefly needs 512 MiB, and during a restore a validator holds its store in memory
/// twice.
fn default_resources(workload: &Workload, network: &Network) -> ResourceRequirements {
    let decrypts = workload.spec.secret.as_ref().is_some_and(|secret| secret.password_key.is_some());
    let size = store_mib(workload, network);
    let largest_request = workload.spec.axon.gate.as_ref().and_then(|gate| gate.max_body_mib).unwrap_or(0);
    let mut limit = Quantity(format!("{}Mi", 4 * size + 16 * largest_request));
    let for_decryption = Quantity(DECRYPTION_MEMORY.into());
    if decrypts && quantity::value(&limit) < quantity::value(&for_decryption) {
        limit = for_decryption;
    }
    let requests = [("cpu".into(), Quantity("50m".into())), ("memory".into(), Quantity(format!("{size}Mi")))];
    ResourceRequirements {
        requests: Some(requests.into()),
        limits: Some(BTreeMap::from([("memory".into(), limit)])),
        claims: None,
    }
}

/// Minimum memory limit of a sidecar that decrypts its hotkey file.
pub(crate) const DECRYPTION_MEMORY: &str = "640Mi";

pub(crate) fn mount(volume: &str, path: &str, read_only: bool) -> VolumeMount {
    VolumeMount {
        name: volume.into(),
        mount_path: path.into(),
        read_only: read_only.then_some(true),
        ..VolumeMount::default()
    }
}

fn probe(path: &str, port: u16) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.into()),
            port: IntOrString::Int(port.into()),
            ..HTTPGetAction::default()
        }),
        ..Probe::default()
    }
}
