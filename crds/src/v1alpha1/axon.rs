//! A workload's axon: how peers reach it, and what the sidecar does for it.

use std::collections::BTreeMap;

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How peers reach the node's axon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AxonExposure {
    /// Peers cannot reach the axon.
    None,
    /// Through a Service inside the cluster.
    ClusterIP,
    /// On a port of every Kubernetes node.
    NodePort,
    /// On a port of the Kubernetes node that runs the pod.
    HostPort,
    /// Through a load balancer of the cloud provider.
    LoadBalancer,
    /// At `axon.address`, which routes to the pod by means outside the cluster.
    Static,
}

/// Port of the axon, and how peers reach the axon.
///
/// Example: `{exposure: LoadBalancer, publish: true, gate: {}}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("self.exposure != 'Static' || has(self.address)")
    .message("axon.address is required with axon.exposure Static: set the IP address that peers connect to"))]
#[x_kube(validation = Rule::new("self.exposure != 'None' || !(has(self.address) || has(self.externalPort))")
    .message("axon.address and axon.externalPort need an axon that peers can reach: remove them, or change axon.exposure"))]
#[x_kube(validation = Rule::new("self.exposure == 'LoadBalancer' || !has(self.loadBalancerClass)")
    .message("axon.loadBalancerClass is only allowed with axon.exposure LoadBalancer: remove the class, or change the exposure"))]
#[x_kube(validation = Rule::new("self.exposure == 'NodePort' || !has(self.nodePort)")
    .message("axon.nodePort is only allowed with axon.exposure NodePort: remove the port, or change the exposure"))]
#[x_kube(validation = Rule::new("self.exposure != 'None' || !has(self.publish) || !self.publish")
    .message("axon.publish needs an axon that peers can reach: set axon.exposure to a value other than None"))]
#[serde(rename_all = "camelCase")]
pub struct AxonSpec {
    /// How peers reach the axon:
    ///
    /// - `None`: the axon is not exposed.
    /// - `ClusterIP`: through a Service, from inside the cluster only.
    /// - `NodePort`: on a port of every Kubernetes node.
    /// - `HostPort`: on a port of the Kubernetes node that runs the pod.
    /// - `LoadBalancer`: through your cloud provider's load balancer.
    /// - `Static`: at `address`. You are responsible for routing that address to the pod.
    pub exposure: AxonExposure,
    /// Port that your container serves the axon on and that peers connect to, 1 to 65535. Default: 8091.
    #[serde(default = "AxonSpec::default_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: i32,
    /// Port to open on every Kubernetes node. Requires `exposure: NodePort`. Default: Kubernetes chooses a free port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,
    /// IP address that peers connect to. Set it behind a NAT router, with `Static` exposure, or for a load balancer
    /// that reports only a hostname. If `publish` is false, it overrides the address that your code publishes through
    /// `wallet`, unless the exposure is `Static` or `LoadBalancer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 45))]
    pub address: Option<String>,
    /// Port that peers connect to, when a router forwards it to a different port. This changes the published port but
    /// does not open one. Default: the NodePort, or `port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub external_port: Option<i32>,
    /// Seconds that a miner's in-flight requests are given to finish before the container receives SIGTERM, 0 to 3600.
    /// This time is added to the pod's termination grace period. Default: 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3600))]
    pub drain_seconds: Option<u32>,
    /// Annotations to add to the axon's Service, for example to assign a static IP address to a load balancer.
    /// Default: none.
    ///
    /// Example: `{service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing}`
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub service_annotations: BTreeMap<String, String>,
    /// Load balancer class of the axon's Service. Kubernetes does not allow changing it in place, so switch `exposure`
    /// to `ClusterIP` first. Default: the cloud provider's load balancer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// Enables the axon gate: the sidecar verifies incoming requests and forwards only the verified ones to your
    /// container. Default: your container receives all requests.
    ///
    /// Example: `{}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gate: Option<AxonGateSpec>,
    /// Publish the axon's address on chain, and update it whenever it changes. The address comes from `address`, the
    /// load balancer, or the Kubernetes node that runs the pod. Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub publish: bool,
}

impl AxonSpec {
    /// The default port of the Bittensor SDK.
    pub const DEFAULT_PORT: i32 = 8091;

    fn default_port() -> i32 {
        Self::DEFAULT_PORT
    }

    /// The default axon with the given exposure.
    pub fn with_exposure(exposure: AxonExposure) -> Self {
        Self {
            exposure,
            port: Self::DEFAULT_PORT,
            node_port: None,
            address: None,
            external_port: None,
            drain_seconds: None,
            service_annotations: BTreeMap::new(),
            load_balancer_class: None,
            gate: None,
            publish: false,
        }
    }

    /// Port on which the user's container serves the axon.
    pub fn program_port(&self) -> i32 {
        self.gate.as_ref().and_then(|gate| gate.upstream_port).unwrap_or(self.port)
    }

    /// Port of the pod that receives the requests of peers.
    pub fn pod_port(&self) -> i32 {
        self.gate.as_ref().map_or(self.port, |gate| gate.port)
    }
}

/// The axon gate: the sidecar receives the requests of peers, and forwards them if they are signed by a validator with
/// sufficient stake. The headers `x-mycelium-hotkey` and `x-mycelium-uid` name the sender.
///
/// Example: `{upstreamPort: 8000, schemes: [Btauth]}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[x_kube(validation = Rule::new("!has(self.upstreamPort) || self.upstreamPort != self.port")
    .message("axon.gate.upstreamPort must differ from the gate's own port: set it to your container's port"))]
#[serde(rename_all = "camelCase")]
pub struct AxonGateSpec {
    /// Pod port that the gate listens on. Peers still connect to `axon.port`. Default: 9103.
    #[serde(default = "AxonGateSpec::default_port")]
    #[schemars(range(min = 1024, max = 65535))]
    pub port: i32,
    /// Container port that the gate forwards verified requests to. Bind it to 127.0.0.1 only. Default: `axon.port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub upstream_port: Option<i32>,
    /// Request signing schemes that the gate accepts:
    ///
    /// - `Btauth`: the Bittensor SDK's `btauth/1`.
    /// - `FiberPlain`: unencrypted Fiber requests.
    /// - `FiberEncrypted`: Fiber requests with an encrypted body.
    /// - `Dendrite`: `Dendrite` requests from Bittensor SDK 9 and 10.
    /// - `Epistula`: requests with Epistula headers.
    ///
    /// If a signature is valid in both Fiber schemes, the scheme listed first is used. Default: the first three in this
    /// order, or all five if `wallet` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 5))]
    pub schemes: Option<Vec<RequestScheme>>,
    /// Maximum request body size in MiB, 1 to 256. The sidecar's default memory limit increases by 16 times this value.
    /// Default: 8.
    #[serde(default, rename = "maxBodyMiB", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 256))]
    pub max_body_mib: Option<u32>,
}

impl AxonGateSpec {
    /// The default port is next to the sidecar's other ports.
    fn default_port() -> i32 {
        9103
    }
}

/// A request signing scheme.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum RequestScheme {
    /// `btauth/1` of the Bittensor SDK.
    Btauth,
    /// Fiber, without encryption.
    FiberPlain,
    /// Fiber, with an encrypted body.
    FiberEncrypted,
    /// `Dendrite` of the Bittensor SDK.
    Dendrite,
    /// Epistula.
    Epistula,
}
