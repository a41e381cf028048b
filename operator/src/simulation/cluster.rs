//! Models the cluster outside the API server: Kubernetes nodes run pods, the garbage collector deletes orphaned
//! objects, and the validators' sidecars form a Raft group.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Secret;
use rand::RngExt as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};
use sidecar_metagraph::keys::public_hotkey;
use sidecar_util::config::{GroupConfig, NetworkConfig};
use sidecar_util::group::{DiskPlan, disk_plan};
use sidecar_util::http::{
    CheckpointStatus, GroupRole, GroupStatus, MechanismStatus, NodeKind, ServingState, ServingStatus, SignerState,
    SignerStatus, StatusBody,
};
use sidecar_util::{Hotkey, NetUid};
use tokio::time::Instant;

use super::kube_nodes::{Holder, KubeNodes, NODES as KUBE_NODES};
use super::{LEASES, ROLES, miners};
use crate::clock;
use crate::fixtures::api_server::{ApiServer, now};
use crate::fixtures::{GENESIS, status_body};
use crate::model::labels;
use crate::resources::lease;

const NAMESPACE: &str = "/api/v1/namespaces/default";
/// Pods whose image has `broken` in its name never become ready.
pub(super) const BROKEN: &str = "example/broken";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Scheduling,
    Starting,
    Running,
    Ending,
}

/// The kubelet's view of a pod.
#[derive(Debug)]
struct Pod {
    stage: Stage,
    /// When the pod's next transition is due.
    due: Option<Instant>,
    ip: IpAddr,
    kube_node: String,
    sidecar: Option<Sidecar>,
    /// The images that are running.
    images: Vec<Value>,
    ready: bool,
    /// Whether the user's container is running but doing no work.
    hangs: bool,
    started: Timestamp,
}

#[derive(Clone, Debug)]
struct Sidecar {
    /// Name of the pod and of its Role.
    workload: String,
    kind: NodeKind,
    hotkey: Hotkey,
    netuid: NetUid,
    volume: String,
    /// Name of the signing Lease.
    lease: String,
    /// Whether `lease` is the Lease of the sidecar's hotkey. The Secret may have changed since the pod was created.
    signs: bool,
    has_lease: bool,
    is_standby: bool,
    checkpoint: Option<CheckpointStatus>,
    holder: Holder,
}

impl Sidecar {
    /// Returns whether the sidecar belongs to the group. Only the first Network's group is modelled, with one member
    /// per hotkey.
    fn is_in_group(&self) -> bool {
        self.kind == NodeKind::Validator && self.netuid == NetUid(1) && !self.is_standby
    }
}

/// The content of a volume.
#[derive(Debug, Default)]
struct Volume {
    /// The group whose log is on the disk.
    group: Option<String>,
}

/// A Raft group, as far as the operator can see it.
#[derive(Default, Debug)]
struct Group {
    /// The voters, each with its volume.
    voters: BTreeMap<Hotkey, String>,
    leader: Option<Hotkey>,
    term: u64,
}

#[derive(Default, Debug)]
pub(super) struct Cluster {
    pub(super) kube_nodes: KubeNodes,
    pods: BTreeMap<String, Pod>,
    volumes: BTreeMap<String, Volume>,
    groups: BTreeMap<String, Group>,
    /// The cluster ID in the Network's config file.
    named_group: Option<String>,
    /// Number of keys that the validators have stored.
    pub(super) keys: u64,
    addresses: u16,
    /// Whether the chain has stalled, in which case no sidecar is ready.
    pub(super) chain_stalled: bool,
    /// The block of the last weights that the chain has applied, by netuid.
    pub(super) applied_blocks: BTreeMap<NetUid, u64>,
    /// Names of miner pods whose requests fail regardless of their image.
    pub(super) broken_gpus: BTreeSet<String>,
    /// The first invariant violation, if there has been one.
    pub(super) problem: Option<String>,
}

impl Cluster {
    /// Returns when the next step is due, even if nothing changes on the API server.
    pub(super) fn due(&self) -> Option<Instant> {
        self.kube_nodes
            .has_local_volumes
            .then(Instant::now)
            .or_else(|| self.pods.values().filter_map(|pod| pod.due).min())
    }

    /// Advances the model by performing everything that is due.
    pub(super) fn step(&mut self, server: &ApiServer, rng: &mut StdRng) {
        Self::collect_garbage(server, rng);
        let unbound = |path: &str, claim: &Value| {
            (path.contains("/persistentvolumeclaims/") && claim["status"]["phase"] != "Bound").then(|| path.to_owned())
        };
        for path in server.select(unbound) {
            change(server, &path, |claim| claim["status"] = json!({ "phase": "Bound" }));
        }
        let pods = server.all_with_paths(&format!("{NAMESPACE}/pods/"));
        // An unresponsive kubelet does not learn that a pod was force-deleted.
        let is_silent = |pod: &Pod| self.kube_nodes.failure(&pod.kube_node).is_some();
        self.pods.retain(|uid, pod| is_silent(pod) || pods.iter().any(|(_, pod)| pod["metadata"]["uid"] == **uid));
        let marked = self.kube_nodes.mark_silent(server);
        for (path, object) in pods {
            let kube_node = object["spec"]["nodeName"].as_str().unwrap_or_default();
            if is_download(&object) {
                if self.kube_nodes.failure(kube_node).is_none() {
                    download(server, &path, &object);
                }
            } else if self.kube_nodes.failure(kube_node).is_none() {
                self.step_pod(server, rng, &path, &object);
            } else if marked.iter().any(|marked| marked == kube_node) && object["status"]["podIP"].is_string() {
                change(server, &path, |object| object["status"]["conditions"][1]["status"] = json!("False"));
            }
        }
        self.renew_leases(server);
        self.step_group(server);
        self.check_signers();
    }

    fn collect_garbage(server: &ApiServer, rng: &mut StdRng) {
        // The garbage collector runs with a random delay.
        if !rng.random_bool(0.3) {
            return;
        }
        let owners = server.select(|path, object| {
            let can_own = path.starts_with("/apis/mycelium.network/") || path.contains("/persistentvolumeclaims/");
            can_own.then(|| object["metadata"]["uid"].clone())
        });
        let garbage = server.select(|path, object| {
            let references = object["metadata"]["ownerReferences"].as_array()?;
            let is_garbage = !references.is_empty()
                && references.iter().all(|owner| !owners.contains(&owner["uid"]))
                && object["metadata"]["deletionTimestamp"].is_null();
            is_garbage.then(|| path.to_owned())
        });
        for path in garbage {
            server.delete(&path);
        }
    }

    fn step_pod(&mut self, server: &ApiServer, rng: &mut StdRng, path: &str, object: &Value) {
        let uid = object["metadata"]["uid"].as_str().unwrap();
        let mut wait = |seconds: std::ops::Range<u64>| {
            Some(Instant::now() + Duration::from_millis(rng.random_range(seconds.start * 1000..seconds.end * 1000)))
        };
        if !self.pods.contains_key(uid) {
            self.addresses += 1;
            let [high, low] = self.addresses.to_be_bytes();
            let pod = Pod {
                stage: Stage::Scheduling,
                due: wait(0..2),
                ip: IpAddr::from([10, 0, high, low]),
                kube_node: String::new(),
                sidecar: None,
                images: Vec::new(),
                ready: false,
                hangs: false,
                started: clock::now(),
            };
            self.pods.insert(uid.to_owned(), pod);
        }
        let stalled = self.chain_stalled;
        let pod = self.pods.get_mut(uid).unwrap();
        if !object["metadata"]["deletionTimestamp"].is_null() && pod.stage != Stage::Ending {
            (pod.stage, pod.due) = (Stage::Ending, wait(1..8));
        }
        let works = |object: &Value| !stalled && !images(object).iter().any(is_broken);
        if pod.stage == Stage::Running
            && (pod.images != images(object) || pod.ready != works(object))
            && pod.due.is_none()
        {
            // The kubelet restarts containers whose images have changed.
            if pod.images != images(object) && pod.ready {
                pod.ready = false;
                set_status(server, path, pod);
            }
            pod.due = wait(1..5);
        }
        if pod.due.is_none_or(|due| due > Instant::now()) {
            return;
        }
        pod.due = None;
        match pod.stage {
            Stage::Ending => {
                pod.sidecar.iter().for_each(|own| Holder::release(server, &format!("{LEASES}/{}", own.lease), uid));
                server.remove(path);
                self.pods.remove(uid);
            }
            Stage::Scheduling => {
                let Some(kube_node) = self.kube_nodes.schedule(server, object) else {
                    let condition = json!({ "type": "PodScheduled", "status": "False" });
                    change(server, path, |object| object["status"]["conditions"] = json!([condition]));
                    pod.due = wait(1..5);
                    return;
                };
                change(server, path, |object| object["status"] = json!({}));
                pod.kube_node = kube_node;
                (pod.stage, pod.due) = (Stage::Starting, wait(2..12));
                change(server, path, |object| object["spec"]["nodeName"] = json!(pod.kube_node));
            }
            Stage::Starting => match sidecar(server, object) {
                Some(sidecar) => {
                    self.volumes.entry(sidecar.volume.clone()).or_default();
                    pod.started = clock::now();
                    let lacks_image = self.kube_nodes.has_image.as_ref().is_some_and(|only| *only != pod.kube_node);
                    let images = if lacks_image { vec![json!("broken")] } else { images(object) };
                    (pod.sidecar, pod.stage, pod.images, pod.ready) =
                        (Some(sidecar), Stage::Running, images, works(object) && !lacks_image);
                    set_status(server, path, pod);
                }
                // A Secret or a ConfigMap is missing.
                None => pod.due = wait(1..10),
            },
            Stage::Running if self.kube_nodes.has_image.as_ref().is_some_and(|only| *only != pod.kube_node) => {}
            Stage::Running => {
                (pod.images, pod.ready) = (images(object), works(object));
                set_status(server, path, pod);
            }
        }
    }

    /// Removes a Kubernetes node and everything that ran on it. Its pod objects disappear 20 seconds later.
    pub(super) fn lose(&mut self, server: &ApiServer, kube_node: &str) {
        server.remove(&format!("{KUBE_NODES}{kube_node}"));
        for pod in self.pods.values_mut().filter(|pod| pod.kube_node == kube_node) {
            (pod.stage, pod.due, pod.sidecar) = (Stage::Ending, Some(Instant::now() + Duration::from_secs(20)), None);
        }
        for (path, pod) in server.all_with_paths("/pods/") {
            if pod["spec"]["nodeName"] == kube_node {
                server.delete(&path);
            }
        }
    }

    /// Brings a failed Kubernetes node back, so that its kubelet reports again.
    pub(super) fn repair(&mut self, server: &ApiServer, kube_node: &str) {
        self.kube_nodes.repair(server, kube_node);
        self.pods.values_mut().filter(|pod| pod.kube_node == kube_node).for_each(|pod| pod.ready = false);
    }

    fn check_signers(&mut self) {
        let signers = self.pods.values().filter_map(|pod| Some((pod, pod.sidecar.as_ref().filter(|one| one.signs)?)));
        for (pod, one) in signers.clone() {
            let collides = |other: &Sidecar| {
                let both_sign = one.has_lease && other.has_lease;
                // A force-deleted pod keeps running, and only its Lease stops it from signing.
                (other.netuid == one.netuid && (both_sign || !self.kube_nodes.has_local_volumes))
                    || (both_sign && other.lease == one.lease)
            };
            let mut others = signers.clone().filter(|(other, _)| other.ip != pod.ip).map(|(_, other)| other);
            if let Some(other) = others.find(|other| other.hotkey == one.hotkey && collides(other)) {
                let problem =
                    format!("hotkey {} runs in the pods of {} and {}", one.hotkey, one.workload, other.workload);
                self.problem.get_or_insert(problem);
            }
        }
    }

    fn renew_leases(&mut self, server: &ApiServer) {
        for (uid, pod) in &mut self.pods {
            let Some(sidecar) = &mut pod.sidecar else { continue };
            let role = server.get(&format!("{ROLES}/{}", sidecar.workload)).unwrap_or_default();
            let right = &role["rules"][0];
            let may_update = right["resourceNames"][0] == sidecar.lease && right["verbs"][1] == "update";
            sidecar.has_lease =
                sidecar.signs && may_update && server.get(&format!("{LEASES}/{}", sidecar.lease)).is_some();
            // Renewals slow a schedule down considerably, and only matter in scenarios in which Kubernetes nodes fail.
            if self.kube_nodes.has_local_volumes && sidecar.has_lease {
                if self.kube_nodes.is_connected(&pod.kube_node) {
                    sidecar.holder.step(server, &format!("{LEASES}/{}", sidecar.lease), uid);
                }
                sidecar.has_lease = sidecar.holder.holds();
            }
        }
    }

    /// Returns the UIDs of the pods whose sidecars hold their Leases.
    pub(super) fn lease_holders(&self) -> BTreeSet<String> {
        let holders = self.pods.iter().filter(|(_, pod)| pod.sidecar.as_ref().is_some_and(|sidecar| sidecar.has_lease));
        holders.map(|(uid, _)| uid.clone()).collect()
    }

    /// Returns whether a pod's sidecar can sign.
    pub(super) fn signs(&self, uid: &str) -> bool {
        self.pods.get(uid).and_then(|pod| pod.sidecar.as_ref()).is_some_and(|sidecar| sidecar.signs)
    }

    /// Returns the image of the user's container in the named pod, if the container works and the sidecar holds its
    /// Lease.
    pub(super) fn program(&self, workload: &str) -> Option<String> {
        let signs =
            |pod: &&Pod| pod.sidecar.as_ref().is_some_and(|sidecar| sidecar.workload == workload && sidecar.has_lease);
        let mut connected = self.pods.values().filter(|pod| self.kube_nodes.is_connected(&pod.kube_node));
        let pod = connected.find(signs).filter(|pod| pod.ready && !pod.hangs && pod.stage == Stage::Running)?;
        Some(pod.images.last()?.as_str()?.to_owned())
    }

    /// Makes the user's container in the named pod hang.
    pub(super) fn hang(&mut self, workload: &str) {
        for pod in self.pods.values_mut() {
            pod.hangs |= pod.sidecar.as_ref().is_some_and(|sidecar| sidecar.workload == workload);
        }
    }

    /// Makes the named pod's sidecar report that the state has become too large for further checkpoints.
    pub(super) fn outgrow(&mut self, workload: &str, reason: &str) {
        let own = self
            .pods
            .values_mut()
            .filter_map(|pod| pod.sidecar.as_mut())
            .filter(|sidecar| sidecar.workload == workload);
        for checkpoint in own.filter_map(|sidecar| sidecar.checkpoint.as_mut()) {
            (checkpoint.reason, checkpoint.problem) = (Some(reason.into()), Some("too large".into()));
        }
    }

    /// Returns the status that the sidecar at this address reports.
    pub(super) fn poll(&self, ip: IpAddr) -> Option<StatusBody> {
        let pod = self.pods.values().find(|pod| pod.ip == ip && self.kube_nodes.is_connected(&pod.kube_node))?;
        let sidecar = pod.sidecar.as_ref()?;
        let (state, reason) =
            if sidecar.has_lease { (SignerState::Held, "Held") } else { (SignerState::Unreachable, "Unreachable") };
        let signer = SignerStatus {
            state,
            held_since: None,
            epoch: None,
            has_proved_hotkey: true,
            previous_pod: None,
            reason: reason.into(),
            detail: None,
        };
        Some(StatusBody {
            kind: sidecar.kind,
            hotkey: sidecar.hotkey,
            signer: Some(signer),
            group: self.group_status(sidecar),
            checkpoint: sidecar.checkpoint.clone(),
            serving: self.axon(pod),
            mechanisms: vec![MechanismStatus {
                applied_block: self.applied_blocks.get(&sidecar.netuid).copied(),
                ..MechanismStatus::default()
            }],
            ..status_body()
        })
    }

    fn axon(&self, pod: &Pod) -> Option<ServingStatus> {
        let is_broken = pod.hangs || self.broken_gpus.contains(&pod.sidecar.as_ref()?.workload);
        miners::verdict(pod.images.last()?.as_str()?, pod.started, is_broken)
    }

    /// Returns the image and serving state of each running miner, by pod name.
    pub(super) fn axons(&self) -> BTreeMap<String, (String, ServingState)> {
        let running = self.pods.values().filter(|pod| pod.stage == Stage::Running);
        let of = |pod: &Pod| {
            Some((pod.sidecar.clone()?.workload, (pod.images.last()?.as_str()?.to_owned(), self.axon(pod)?.state)))
        };
        running.filter_map(of).collect()
    }

    fn group_status(&self, sidecar: &Sidecar) -> Option<GroupStatus> {
        let named = self.named_group.as_ref().filter(|_| sidecar.is_in_group())?;
        let Some(id) = self.volumes[&sidecar.volume].group.clone() else {
            return Some(GroupStatus { cluster_id: named.clone(), ..GroupStatus::default() });
        };
        let group = &self.groups[&id];
        let votes = group.voters.get(&sidecar.hotkey) == Some(&sidecar.volume);
        Some(GroupStatus {
            problem: (id != *named).then(|| "the disk belongs to another group".into()),
            cluster_id: id,
            node_id: 1,
            role: match group.leader {
                _ if !votes => GroupRole::None,
                Some(leader) if leader == sidecar.hotkey => GroupRole::Leader,
                Some(_) => GroupRole::Follower,
                None => GroupRole::Candidate,
            },
            term: group.term,
            leader: group.leader.filter(|_| votes),
            last_log_index: 9,
            last_log_term: group.term,
            applied_index: 9,
            keys: self.keys,
            state_version: 3,
            voters: group.voters.keys().copied().collect(),
            ..GroupStatus::default()
        })
    }

    /// Bootstraps the group, elects a leader, and lets the leader change one member.
    fn step_group(&mut self, server: &ApiServer) {
        let file = server.get(&format!("{NAMESPACE}/configmaps/mycelium-default"));
        let file =
            file.and_then(|file| serde_json::from_str::<NetworkConfig>(file["data"]["network.json"].as_str()?).ok());
        let Some(config) = file.and_then(|file| file.group) else { return };
        self.named_group = Some(config.cluster_id.clone());
        let connected = self.pods.values().filter(|pod| self.kube_nodes.is_connected(&pod.kube_node));
        let sidecars = connected.filter_map(|pod| pod.sidecar.as_ref()).filter(|sidecar| sidecar.is_in_group());
        let running: Vec<(Hotkey, String)> = sidecars.map(|sidecar| (sidecar.hotkey, sidecar.volume.clone())).collect();
        let running = running.into_iter().filter(|(hotkey, volume)| self.takes_part(&config, *hotkey, volume));
        let running: BTreeMap<Hotkey, String> = running.collect::<Vec<_>>().into_iter().collect();
        let id = &config.cluster_id;
        if let Some(volume) = running.get(&config.bootstrap_member)
            && !config.bootstrapped
            && self.volumes[volume].group.as_ref() != Some(id)
        {
            let voters = BTreeMap::from([(config.bootstrap_member, volume.clone())]);
            self.groups.insert(id.clone(), Group { voters, ..Group::default() });
            self.volumes.get_mut(volume).unwrap().group = Some(id.clone());
        }
        for (other, group) in &mut self.groups {
            let is_up = |(hotkey, volume): &(&Hotkey, &String)| other == id && running.get(*hotkey) == Some(*volume);
            let up: Vec<Hotkey> = group.voters.iter().filter(is_up).map(|(hotkey, _)| *hotkey).collect();
            if up.len() * 2 <= group.voters.len() {
                group.leader = None;
                continue;
            }
            if group.leader.is_none_or(|leader| !up.contains(&leader)) {
                (group.leader, group.term) = (up.first().copied(), group.term + 1);
            }
            let listed = |hotkey: &Hotkey| config.members.iter().any(|member| member.hotkey == *hotkey);
            let joins =
                running.iter().find(|(hotkey, volume)| listed(hotkey) && group.voters.get(*hotkey) != Some(*volume));
            if let Some((hotkey, volume)) = joins {
                group.voters.insert(*hotkey, volume.clone());
                self.volumes.get_mut(volume).unwrap().group = Some(id.clone());
            } else if let Some(leaver) = group.voters.keys().copied().find(|hotkey| !listed(hotkey))
                && group.voters.len() > 1
            {
                group.voters.remove(&leaver);
            }
        }
    }

    /// Applies a member's disk plan, and returns whether the member takes part in the group that `config` describes.
    fn takes_part(&mut self, config: &GroupConfig, hotkey: Hotkey, volume: &str) -> bool {
        let disk = &mut self.volumes.get_mut(volume).unwrap().group;
        match disk.as_ref().map(|id| disk_plan(config, hotkey.into(), id, true)) {
            Some(DiskPlan::Refuse) => return false,
            Some(DiskPlan::SetAside | DiskPlan::Restore) => *disk = None,
            None | Some(DiskPlan::Keep | DiskPlan::Rename) => {}
        }
        true
    }
}

/// Edits an object, if it exists.
pub(super) fn change(server: &ApiServer, path: &str, change: impl FnOnce(&mut Value)) {
    if let Some(mut object) = server.get(path) {
        change(&mut object);
        server.put(path, object);
    }
}

pub(super) fn is_download(pod: &Value) -> bool {
    pod["metadata"]["labels"]["app.kubernetes.io/component"] == "download"
}

/// Completes the downloads of a download pod. Images and git refs with `missing` in their name fail to download.
fn download(server: &ApiServer, path: &str, pod: &Value) {
    if !pod["metadata"]["deletionTimestamp"].is_null() {
        server.remove(path);
        return;
    }
    let statuses = pod["spec"]["containers"].as_array().unwrap().iter().map(|container| {
        let is_missing = ["image", "env"].iter().any(|field| container[field].to_string().contains("missing"));
        let state =
            if is_missing { json!({ "waiting": { "reason": "ErrImagePull" } }) } else { json!({ "terminated": {} }) };
        json!({ "name": container["name"], "state": state })
    });
    let status = json!({ "containerStatuses": statuses.collect::<Value>() });
    if pod["status"] != status {
        change(server, path, |pod| pod["status"] = status);
    }
}

fn is_broken(image: &Value) -> bool {
    image.as_str().unwrap().contains("broken")
}

/// Returns the images of a pod, followed by its git commit if it has one. The last item is the user's code.
fn images(pod: &Value) -> Vec<Value> {
    let containers = [&pod["spec"]["initContainers"], &pod["spec"]["containers"]];
    let containers = containers.into_iter().flat_map(|all| all.as_array().unwrap());
    let images = containers.map(|container| &container["image"]);
    images.chain(commit(pod)).cloned().collect()
}

fn commit(pod: &Value) -> Option<&Value> {
    pod["metadata"]["annotations"].get(labels::SOURCE)
}

/// Starts the model of a pod's sidecar. Returns `None` if an object that the pod needs is missing.
fn sidecar(server: &ApiServer, pod: &Value) -> Option<Sidecar> {
    // The sidecar that runs while a store is restored is not modelled.
    if pod["metadata"]["annotations"][crds::v1alpha1::hold::HELD].is_string() {
        return None;
    }
    let labels = &pod["metadata"]["labels"];
    let volumes = pod["spec"]["volumes"].as_array()?;
    let volume = |name: &str| volumes.iter().find(|volume| volume["name"] == name).unwrap();
    let object = |kind: &str, name: &Value| server.get(&format!("{NAMESPACE}/{kind}/{}", name.as_str().unwrap()));
    object("configmaps", &volume("mycelium-config")["configMap"]["name"])?;
    object("serviceaccounts", &pod["spec"]["serviceAccountName"])?;
    let secret = object("secrets", &volume("mycelium-hotkey")["projected"]["sources"][0]["secret"]["name"])?;
    let secret: Secret = serde_json::from_value(secret).unwrap();
    let init_containers = pod["spec"]["initContainers"].as_array()?;
    let container = |name: &str| init_containers.iter().find(|container| container["name"] == name);
    let lease = container("sidecar")?["args"]
        .as_array()?
        .iter()
        .find_map(|arg| arg.as_str()?.strip_prefix("--lease=default/"))?;
    let claim = object("persistentvolumeclaims", &volume("mycelium-state")["persistentVolumeClaim"]["claimName"])?;
    let hotkey = public_hotkey(&secret.data?.get("hotkey")?.0).unwrap();
    let netuid = NetUid(if labels["mycelium.network/network"] == "default" { 1 } else { 2 });
    let is_standby = labels["mycelium.network/node"].is_null();
    Some(Sidecar {
        workload: pod["metadata"]["name"].as_str()?.to_owned(),
        kind: if labels["mycelium.network/kind"] == "validator" { NodeKind::Validator } else { NodeKind::Miner },
        hotkey,
        netuid,
        volume: claim["metadata"]["uid"].as_str()?.to_owned(),
        lease: lease.to_owned(),
        signs: !is_standby && lease == lease::name(GENESIS, Some(netuid), &hotkey),
        has_lease: true,
        is_standby,
        // Every state is 2 MiB in this model, so a limit of 1 MiB prevents checkpoints.
        checkpoint: container("mycelium-checkpoint")
            .and_then(|container| container["args"][3].as_str())
            .is_some_and(|limit| limit != "--max-mib=1")
            .then(|| CheckpointStatus { time_ms: Some(1), ..CheckpointStatus::default() }),
        holder: Holder::default(),
    })
}

fn set_status(server: &ApiServer, path: &str, pod: &Pod) {
    let ready = if pod.ready { "True" } else { "False" };
    let condition = |type_: &str, status: &str| json!({ "type": type_, "status": status, "lastTransitionTime": now() });
    let broken = pod.images.iter().any(is_broken);
    let state = if broken { json!({ "waiting": { "reason": "CrashLoopBackOff" } }) } else { json!({ "running": {} }) };
    change(server, path, |object| {
        let mut container = json!({
            "name": "main", "image": pod.images.last(), "imageID": "", "ready": pod.ready, "restartCount": 0, "state": state,
        });
        // A git commit only gets its second attempt if the container has run, and has crashed.
        if broken && commit(object).is_some() {
            container["lastState"] = json!({ "terminated": { "exitCode": 1 } });
        }
        object["status"] = json!({
            "phase": "Running",
            "podIP": pod.ip.to_string(),
            "conditions": [condition("PodScheduled", "True"), condition("Ready", ready)],
            "initContainerStatuses": [{ "name": "sidecar", "image": "", "imageID": "", "ready": true, "restartCount": 0, "started": true }],
            "containerStatuses": [container],
        });
    });
}
