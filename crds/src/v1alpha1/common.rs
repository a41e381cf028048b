//! Parts of the spec that Validator and Miner share.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{EnvVar, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};

use crate::Json;

/// The Network that a node belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NetworkRef {
    /// Name of the Network. Default: `default`.
    #[serde(default = "NetworkRef::default_name")]
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
}

impl NetworkRef {
    fn default_name() -> String {
        "default".into()
    }
}

impl Default for NetworkRef {
    fn default() -> Self {
        Self { name: Self::default_name() }
    }
}

/// A key of a Secret in the same namespace.
///
/// Example: `{name: val-1-hotkey, passwordKey: password}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretKeyRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key in the Secret that holds the hotkey file, a copy of `~/.bittensor/wallets/NAME/hotkeys/HOTKEY`.
    /// Default: `hotkey`.
    #[serde(default = "SecretKeyRef::default_key")]
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
    /// Key in the Secret that holds the password for an encrypted hotkey file. You must also set `spec.hotkey` to the
    /// hotkey's address. Decryption requires a sidecar memory limit of at least 640Mi, which becomes the default when
    /// this field is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub password_key: Option<String>,
}

impl SecretKeyRef {
    fn default_key() -> String {
        "hotkey".into()
    }
}

/// A key of a Secret or ConfigMap in the same namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeyRef {
    /// Name of the Secret or ConfigMap.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Key in the Secret or ConfigMap. Default: see the parent field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub key: Option<String>,
}

impl KeyRef {
    /// The key, or the default of the field.
    pub fn key_or<'a>(&'a self, default: &'a str) -> &'a str {
        self.key.as_deref().unwrap_or(default)
    }
}

/// The persistent volume of a node. Each hotkey of the node has a volume of its own, which is kept while the node has another
/// hotkey.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("has(self.storageClassName) == has(oldSelf.storageClassName) && (!has(self.storageClassName) || self.storageClassName == oldSelf.storageClassName)")
    .message("storage.storageClassName cannot be changed: recreate the resource and its PersistentVolumeClaim"))]
#[x_kube(validation = Rule::new("!isQuantity(string(oldSelf.size)) || isQuantity(string(self.size))")
    .message("storage.size is not a valid quantity: enter a size such as 10Gi"))]
#[serde(rename_all = "camelCase")]
pub struct StorageSpec {
    /// Volume size. You can increase it if the StorageClass supports expansion. An existing volume never shrinks.
    /// Default: `1Gi`.
    #[schemars(extend("nullable" = false))]
    #[serde(default = "StorageSpec::default_size")]
    pub size: Quantity,
    /// Storage class of the volume. Cannot be changed. Default: the cluster's default storage class.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_class_name: Option<String>,
    /// What happens to the volumes when the resource is deleted:
    ///
    /// - `Retain`: keep the volumes. A new resource with the same kind, name and hotkey reuses them.
    /// - `Delete`: delete the volumes.
    ///
    /// Default: `Retain`.
    #[serde(default)]
    pub retention: StorageRetention,
}

impl StorageSpec {
    fn default_size() -> Quantity {
        Quantity("1Gi".into())
    }
}

impl Default for StorageSpec {
    fn default() -> Self {
        Self { size: Self::default_size(), storage_class_name: None, retention: StorageRetention::default() }
    }
}

/// What happens to the volumes of a Validator or Miner when it is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub enum StorageRetention {
    /// The claims are kept. A new resource of the same kind and name uses the claim of its hotkey again.
    #[default]
    Retain,
    /// The claims are deleted together with the resource.
    Delete,
}

/// Image pull policy. Default: `Always` for the `latest` tag, otherwise `IfNotPresent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum PullPolicy {
    /// At every start of the container.
    Always,
    /// If the Kubernetes node does not have the image.
    IfNotPresent,
    /// The image must be on the Kubernetes node.
    Never,
}

impl PullPolicy {
    /// The value of a container's `imagePullPolicy`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Always => "Always",
            Self::IfNotPresent => "IfNotPresent",
            Self::Never => "Never",
        }
    }
}

/// Overrides for the Network's sidecar settings.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SidecarOverrides {
    /// Sidecar image. Default: the Network's `sidecar.image`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,
    /// Resource requests and limits of the sidecar. Default: the Network's `sidecar.resources`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<ResourceRequirements>,
    /// Names of the containers in `template` that can access the sidecar, and can therefore sign with the hotkey.
    /// Idempotency keys and rate limits apply per container. Default: the first container.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub containers: Option<Vec<String>>,
    /// Sidecar log filter, for example `info` or `info,sidecar_consensus=debug`. Default: `info`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub log: Option<String>,
    /// Environment variables for the sidecar, such as proxy settings, in addition to the Network's `sidecar.env`. For
    /// options without a field here, use the `MYCELIUM_…` variables listed by `mycelium-sidecar run --help`.
    ///
    /// Example: `[{name: HTTPS_PROXY, value: "http://proxy.example:3128"}]`
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    pub env: Vec<EnvVar>,
    /// ConfigMap with PEM-encoded CA certificates that the sidecar trusts in addition to the public CAs. It must be in
    /// the same namespace as this resource. Default key: `ca.crt`. Default: the Network's `sidecar.caBundle`.
    ///
    /// Example: `{name: company-ca}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_bundle: Option<KeyRef>,
    /// OTLP collector (gRPC) for traces. Default: the Network's `sidecar.otlpEndpoint`.
    ///
    /// Example: `http://collector.monitoring:4317`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 8, max = 512), regex(pattern = r"^https?://.+"))]
    pub otlp_endpoint: Option<String>,
    /// Seconds between probes of each axon, or 0 to disable probing. The minimum is 60 unless the Network allows
    /// private addresses. Default: the Network's `sidecar.probeIntervalSeconds`.
    ///
    /// Example: `300`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 86400))]
    pub probe_interval_seconds: Option<u32>,
    /// Pod port for the sidecar's status, health probes and metrics, 1024 to 65535. The port is named `mycelium-http`.
    /// Default: 28471 with `wallet`, otherwise 9100.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024, max = 65535))]
    pub http_port: Option<u16>,
    /// Pod port for the validator group and store clients, 1024 to 65535. The port is named `mycelium-peer`, and a
    /// Validator's Service always exposes it as port 9101. Default: 28472 with `wallet`, otherwise 9101.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024, max = 65535))]
    pub peer_port: Option<u16>,
    /// Port on 127.0.0.1 where your containers can connect to the chain, 1024 to 65535. Default: disabled if the
    /// Network sets its own endpoints. Otherwise 9944, or 28473 if the pod uses `hostNetwork` or already uses
    /// port 9944.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1024, max = 65535))]
    pub chain_port: Option<u16>,
}

/// Template of the user's pod. The operator adds the sidecar, its volumes and the socket.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PodTemplate {
    /// Labels and annotations of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<PodTemplateMeta>,
    /// Spec of the pod, with the fields of `kubectl explain pod.spec`. `containers` is required.
    #[schemars(with = "PodSpec", transform = without_descriptions)]
    pub spec: Json<PodSpec>,
}

/// Labels and annotations of the user's pod.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PodTemplateMeta {
    /// Labels of the pod. Labels that start with `mycelium.network/` are reserved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// Annotations of the pod. Annotations that start with `mycelium.network/` are reserved.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// Removes the descriptions from the schema of a pod. The schema itself stays, so that the API server rejects misspelt
/// fields. The descriptions would make each CRD four times as large, and `kubectl explain pod.spec` prints them.
fn without_descriptions(schema: &mut Schema) {
    fn strip(value: &mut serde_json::Value) {
        match value {
            serde_json::Value::Object(object) => {
                if object.get("description").is_some_and(serde_json::Value::is_string) {
                    object.remove("description");
                }
                object.values_mut().for_each(strip);
            }
            serde_json::Value::Array(items) => items.iter_mut().for_each(strip),
            _ => {}
        }
    }
    let mut value = schema.clone().to_value();
    strip(&mut value);
    if let Ok(stripped) = value.try_into() {
        *schema = stripped;
    }
}
