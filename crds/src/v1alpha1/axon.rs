//! The axon of a node: how peers reach it, and what the sidecar does for it.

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
    .message("axon.publish needs an axon that peers can reach: set axon.exposure to another value than None"))]
#[serde(rename_all = "camelCase")]
pub struct AxonSpec {
    /// How peers reach the axon:
    ///
    /// - `None`: peers cannot reach the axon.
    /// - `ClusterIP`: through a Service inside the cluster.
    /// - `NodePort`: on a port of every Kubernetes node.
    /// - `HostPort`: on a port of the Kubernetes node that runs the pod.
    /// - `LoadBalancer`: through a load balancer of the cloud provider.
    /// - `Static`: at `address`, which must route to the pod by means outside the cluster.
    pub exposure: AxonExposure,
    /// Port on which your container serves the axon, and to which peers connect, 1 to 65535. Default: 8091.
    #[serde(default = "AxonSpec::default_port")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: i32,
    /// Port on every Kubernetes node, only with exposure `NodePort`. Default: Kubernetes chooses a free port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,
    /// IP address that peers connect to: that of a router with NAT, of your own route with `Static`, or of a `LoadBalancer` that reports
    /// only a name. Without `publish`, it replaces the address that a program with `wallet` publishes, except with these two exposures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 2, max = 45))]
    pub address: Option<String>,
    /// Port that peers connect to, if a router forwards it to another one. It is only published, and opens nothing. Default: the node
    /// port, or `port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub external_port: Option<i32>,
    /// Seconds for which the open requests of a miner can continue before its program gets SIGTERM, 0 to 3600. They are added to the
    /// grace period of the pod. Default: 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3600))]
    pub drain_seconds: Option<u32>,
    /// Annotations of the axon's Service, such as those that give a load balancer a fixed address. Default: none.
    ///
    /// Example: `{service.beta.kubernetes.io/aws-load-balancer-scheme: internet-facing}`
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub service_annotations: BTreeMap<String, String>,
    /// Controller that creates the load balancer. Kubernetes cannot change it: set `exposure` to `ClusterIP` in between. Default: that of
    /// the cloud provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// Let the sidecar verify the requests of peers. Your container gets verified requests only. Default: the container
    /// gets all requests.
    ///
    /// Example: `{}`
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gate: Option<AxonGateSpec>,
    /// Publish the address of the axon on the chain, and publish it again when it changes. The address is `address`, that
    /// of the load balancer, or that of the Kubernetes node that runs the pod. Default: false.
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
    .message("axon.gate.upstreamPort is the port of the gate itself: enter the port of your container"))]
#[serde(rename_all = "camelCase")]
pub struct AxonGateSpec {
    /// Port of the pod on which the gate listens. Peers still connect to `axon.port`. Default: 9103.
    #[serde(default = "AxonGateSpec::default_port")]
    #[schemars(range(min = 1024, max = 65535))]
    pub port: i32,
    /// Port on which your container gets the verified requests. The container should listen on 127.0.0.1 only. Default:
    /// `axon.port`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub upstream_port: Option<i32>,
    /// Accepted schemes of signed requests:
    ///
    /// - `Btauth`: `btauth/1` of the Bittensor SDK.
    /// - `FiberPlain`: requests of Fiber without encryption.
    /// - `FiberEncrypted`: requests of Fiber with an encrypted body.
    /// - `Dendrite`: requests of the `Dendrite` of the Bittensor SDK 9 and 10.
    /// - `Epistula`: requests with Epistula headers.
    ///
    /// If the list has both schemes of Fiber, the first one counts where a signature is valid in both. Default: the first
    /// three, in this order. With `wallet`, all five.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 5))]
    pub schemes: Option<Vec<RequestScheme>>,
    /// Largest request in MiB, 1 to 256. The sidecar's default memory limit grows by 16 times this value. Default: 8.
    #[serde(default, rename = "maxBodyMiB", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 256))]
    pub max_body_mib: Option<u32>,
}

impl AxonGateSpec {
    /// Next to the ports that the sidecar uses.
    fn default_port() -> i32 {
        9103
    }
}

/// A scheme of signed requests.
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
