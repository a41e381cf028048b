//! Tests ports on which another process on the Kubernetes node is listening.

use k8s_openapi::api::core::v1::Node;
use tokio::net::{TcpListener, TcpSocket};

use super::*;

const AXON: &str = "/api/v1/namespaces/default/services/axon-validator-v1";

/// A loopback port that stays bound even while nothing listens on it, so that no other test can get it.
struct Port(TcpSocket);

impl Port {
    fn new() -> Self {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Self(socket)
    }

    fn number(&self) -> u16 {
        self.0.local_addr().unwrap().port()
    }

    async fn listen(&self) -> TcpListener {
        TcpListener::bind(self.0.local_addr().unwrap()).await.unwrap()
    }

    fn axon(&self) -> Value {
        json!({ "exposure": "HostPort", "port": self.number() })
    }
}

impl World {
    fn on_this_kube_node(labels: &Value) -> Self {
        let world = Self::new().with_secret();
        let status = json!({
            "addresses": [{ "type": "InternalIP", "address": "127.0.0.1" }],
            "conditions": [{ "type": "Ready", "status": "True" }],
        });
        let kube_node = json!({ "metadata": { "name": "server", "labels": labels }, "status": status });
        let kube_node: Node = serde_json::from_value(kube_node).unwrap();
        world.ctx.caches.kube_nodes.handle(&Event::Apply(kube_node), |_| {});
        world
    }

    /// Applies a spec change and reconciles a fixed number of times, because a waiting workload retries in every
    /// reconcile.
    async fn run_with(&self, change: impl FnOnce(&mut Value)) {
        let mut workload = self.server.get(VALIDATOR).unwrap_or_else(|| written(|_| {}));
        change(&mut workload["spec"]);
        self.server.put(VALIDATOR, workload);
        for _ in 0..8 {
            self.reconcile(&self.stored()).await;
        }
    }

    fn has_host_port(&self) -> bool {
        self.server.get(POD).is_some_and(|pod| pod["spec"].to_string().contains("hostPort"))
    }
}

#[tokio::test]
async fn first_pod_waits_until_the_other_program_has_stopped() {
    let (world, port) = (World::on_this_kube_node(&json!({})), Port::new());
    let other = port.listen().await;
    world.run_with(|spec| spec["axon"] = port.axon()).await;
    assert!(world.server.get(POD).is_none());
    assert_eq!(world.condition("Ready"), ("False".into(), "PortInUse".into()));
    let problem = world.stored()["status"]["problems"][0].to_string();
    assert!(problem.contains(&format!("port {} of the Kubernetes node `server`", port.number())), "{problem}");

    drop(other);
    world.run_with(|_| {}).await;
    assert!(world.has_host_port());

    // From here on, the listener stands for the pod itself.
    let _own = port.listen().await;
    let mut edited = world.stored();
    edited["spec"]["template"]["spec"]["containers"][0]["image"] = json!("example/validator:2");
    assert!(world.reconcile(&edited).await.contains(&format!("DELETE {POD}")));
}

#[tokio::test]
async fn edit_with_a_taken_port_leaves_the_running_pod() {
    let (world, port) = (World::on_this_kube_node(&json!({})), Port::new());
    world.run_with(|_| {}).await;
    let other = port.listen().await;
    world.run_with(|spec| spec["axon"] = port.axon()).await;
    assert!(world.server.get(POD).is_some() && !world.has_host_port());
    assert_eq!(world.condition("UpToDate"), ("False".into(), "PortInUse".into()));
    assert!(world.ctx.dry_runs.last_refusal(&key()).is_some(), "releases and restarts must pass the edit");

    drop(other);
    world.run_with(|_| {}).await;
    assert!(world.has_host_port());
}

#[tokio::test]
async fn pod_that_opens_nothing_on_that_kube_node_does_not_wait() {
    let gate = json!([{ "name": "first-start", "configMap": { "name": "validator-v1-state-restored" } }]);
    for (field, value) in [("volumes", gate), ("nodeSelector", json!({ "gpu": "yes" })), ("hostNetwork", json!(true))] {
        let (world, port) = (World::on_this_kube_node(&json!({})), Port::new());
        let _other = port.listen().await;
        let change = |spec: &mut Value| {
            spec["axon"] = port.axon();
            spec["template"]["spec"][field] = value;
        };
        world.run_with(change).await;
        assert!(world.server.get(POD).is_some(), "{field}");
    }
}

#[tokio::test]
async fn service_waits_only_if_it_opens_the_port_on_the_kube_node() {
    let port = Port::new();
    let _other = port.listen().await;
    let balancer = json!({ "exposure": "LoadBalancer", "port": port.number() });
    for (axon, labels, waits) in [
        (json!({ "exposure": "NodePort", "nodePort": port.number() }), json!({}), true),
        (balancer.clone(), json!({ "node.kubernetes.io/instance-type": "k3s" }), true),
        (balancer, json!({}), false),
    ] {
        let world = World::on_this_kube_node(&labels);
        world.run_with(|spec| spec["axon"] = axon).await;
        assert_eq!(world.server.get(AXON).is_none(), waits, "{labels}");
        assert_eq!(world.condition("UpToDate").1 == "PortInUse", waits, "{labels}");
    }
}
