//! Models the scheduler, local volumes and Kubernetes node failures.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::CORE;
use super::cluster::change;
use crate::fixtures::api_server::{ApiServer, now};
use crate::model::labels;

pub(super) const NODES: &str = "/api/v1/nodes/";
const VOLUMES: &str = "/api/v1/persistentvolumes/";
/// Time after which Kubernetes marks an unresponsive Kubernetes node as not ready.
const GRACE_PERIOD: Duration = Duration::from_secs(50);

/// The ways in which a Kubernetes node can fail. The kubelet stops responding in all of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    /// Nothing runs.
    Frozen,
    /// The containers keep running, but cannot reach anything in the cluster.
    CutOff,
    /// Only the kubelet fails, and the containers keep working.
    Kubelet,
}

#[derive(Default, Debug)]
pub(super) struct KubeNodes {
    /// Whether a volume is pinned to the Kubernetes node of the first pod that uses it.
    pub(super) has_local_volumes: bool,
    /// Kubernetes nodes that have no room for another pod.
    pub(super) full: Vec<&'static str>,
    /// The only Kubernetes node that still has the user's image after the registry has deleted it.
    pub(super) has_image: Option<String>,
    failed: BTreeMap<String, (Failure, Instant)>,
}

impl KubeNodes {
    pub(super) fn fail(&mut self, kube_node: &str, failure: Failure) {
        self.failed.insert(kube_node.to_owned(), (failure, Instant::now()));
    }

    pub(super) fn failure(&self, kube_node: &str) -> Option<Failure> {
        self.failed.get(kube_node).map(|(failure, _)| *failure)
    }

    /// Returns whether the containers on a Kubernetes node can reach the cluster.
    pub(super) fn is_connected(&self, kube_node: &str) -> bool {
        self.failure(kube_node).is_none_or(|failure| failure == Failure::Kubelet)
    }

    /// Makes a Kubernetes node ready and schedulable again.
    pub(super) fn repair(&mut self, server: &ApiServer, kube_node: &str) {
        self.failed.remove(kube_node);
        change(server, &format!("{NODES}{kube_node}"), |node| {
            (node["spec"], node["status"]["conditions"][0]["status"]) = (json!({}), json!("True"));
        });
    }

    /// Marks unresponsive Kubernetes nodes as not ready, as the node controller does. Returns those that it has just
    /// marked.
    pub(super) fn mark_silent(&self, server: &ApiServer) -> Vec<String> {
        let silent = self.failed.iter().filter(|(_, (_, since))| since.elapsed() >= GRACE_PERIOD);
        let unmarked =
            silent.filter(|(name, _)| server.get(&format!("{NODES}{name}")).is_some_and(|node| is_ready(&node)));
        let names: Vec<String> = unmarked.map(|(name, _)| name.clone()).collect();
        for name in &names {
            let condition = json!({ "type": "Ready", "status": "Unknown", "lastTransitionTime": now() });
            change(server, &format!("{NODES}{name}"), |node| {
                node["status"]["conditions"] = json!([condition]);
            });
        }
        names
    }

    /// Chooses a Kubernetes node that can run the pod, and creates its local volumes there. The pod's node affinity
    /// decides first, and then the lowest number of pods.
    pub(super) fn schedule(&self, server: &ApiServer, pod: &Value) -> Option<String> {
        let volumes = pod["spec"]["volumes"].as_array()?.iter();
        let claims: Vec<&str> =
            volumes.filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str()).collect();
        let owner = &pod["metadata"]["labels"][labels::REPLICA_OF];
        let pods_on = |name: &str| {
            server.select(|_, other| (other["spec"]["nodeName"] == name).then(|| other["metadata"].clone()))
        };
        let fits = |name: &&str| {
            let is_here = |volume: Value| volume["metadata"]["labels"]["machine"] == *name;
            !self.full.contains(name)
                && claims.iter().all(|claim| server.get(&format!("{VOLUMES}{claim}")).is_none_or(is_here))
                && (owner.is_null() || pods_on(name).iter().all(|other| other["labels"][labels::REPLICA_OF] != *owner))
        };
        let nodes = server.all(NODES);
        let open = nodes.iter().filter(|node| node["spec"]["unschedulable"] != true && is_ready(node));
        let names = open.map(|node| node["metadata"]["name"].as_str().unwrap());
        let preferences = pod["spec"]["affinity"]["nodeAffinity"].to_string();
        let name = names
            .filter(fits)
            .min_by_key(|name| (!preferences.contains(&format!("\"{name}\"")), pods_on(name).len()))?;

        for claim in claims.iter().filter(|_| self.has_local_volumes) {
            let term = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [name] }] });
            let volume = json!({
                "metadata": { "name": claim, "labels": { "machine": name } },
                "spec": { "nodeAffinity": { "required": { "nodeSelectorTerms": [term] } } },
            });
            server.put(&format!("{VOLUMES}{claim}"), volume);
            change(server, &format!("{CORE}/persistentvolumeclaims/{claim}"), |live| {
                live["spec"]["volumeName"] = json!(claim);
            });
        }
        Some(name.to_owned())
    }
}

fn is_ready(node: &Value) -> bool {
    node["status"]["conditions"][0]["status"] == "True"
}

/// Models how a sidecar acquires and renews its signing Lease.
#[derive(Clone, Debug, Default)]
pub(super) struct Holder {
    renewed: Option<Instant>,
    /// The last seen resource version of the Lease, and when that version was first seen.
    seen: Option<(Value, Instant)>,
}

impl Holder {
    /// Returns whether the sidecar believes that it holds the Lease.
    pub(super) fn holds(&self) -> bool {
        self.renewed.is_some_and(|renewed| renewed.elapsed() < Duration::from_secs(27))
    }

    /// Acquires or renews the Lease if that is due.
    pub(super) fn step(&mut self, server: &ApiServer, path: &str, identity: &str) {
        let Some(lease) = server.get(path) else { return };
        let (holder, version) =
            (lease["spec"]["holderIdentity"].as_str().unwrap_or_default(), &lease["metadata"]["resourceVersion"]);
        if self.seen.as_ref().is_none_or(|(seen, _)| seen != version) {
            self.seen = Some((version.clone(), Instant::now()));
        }
        let unchanged = self.seen.as_ref().map_or_default(|(_, since)| since.elapsed().as_secs());
        if holder.is_empty() || unchanged >= if holder == identity { 16 } else { 30 } {
            let time = format!("{:.6}", crate::clock::now());
            let spec = json!({ "holderIdentity": identity, "leaseDurationSeconds": 30, "renewTime": time });
            change(server, path, |lease| lease["spec"] = spec);
            self.renewed = Some(Instant::now());
        }
    }

    pub(super) fn release(server: &ApiServer, path: &str, identity: &str) {
        change(server, path, |lease| {
            if lease["spec"]["holderIdentity"] == identity {
                lease["spec"]["holderIdentity"] = json!("");
            }
        });
    }
}
