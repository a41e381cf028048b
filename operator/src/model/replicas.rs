//! The replicas of a workload, with their volumes and Kubernetes nodes.
//!
//! A replica is a set of volumes. A validator's replica is also a member of the Raft group. The *active* replica runs
//! the pod with the program, which always has the workload's name. Every other replica runs a standby pod.
//!
//! A volume that cannot follow its replica to another Kubernetes node is *left behind*: its PVC is annotated, and the
//! replica gets a PVC of the next generation. The first PVC of replica 0 has the base name, and all other names end in
//! `.REPLICA.GENERATION`.

use std::cmp::Reverse;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use crate::model::kube_node::KubeNode;
use crate::model::labels;
use crate::model::workload::Workload;

/// Returns the numbers of a workload's `count` replicas, in ascending order. They always include `active`, so that
/// reducing `count` never removes the active replica.
pub(crate) fn numbers(active: u8, count: u8) -> Vec<u8> {
    let others = (0..).filter(|number| *number != active).take(usize::from(count.saturating_sub(1)));
    let mut numbers: Vec<u8> = others.chain([active]).collect();
    numbers.sort_unstable();
    numbers
}

/// Returns the number of the replica whose volumes a pod mounts.
pub(crate) fn of_pod(pod: &Pod) -> u8 {
    pod.labels().get(labels::REPLICA).and_then(|number| number.parse().ok()).unwrap_or_default()
}

/// Returns a PVC name without its replica and generation. This relies on workload names not containing dots.
pub(crate) fn base_name(claim: &str) -> &str {
    claim.split_once('.').map_or(claim, |(base, _)| base)
}

/// Returns the replica number and the generation in a PVC's name. The generation increases each time that the replica
/// needs a new PVC.
fn position(claim: &PersistentVolumeClaim) -> (u8, u32) {
    let name = claim.name_any();
    let mut parts = name.split('.').skip(1);
    let replica = parts.next().and_then(|part| part.parse().ok());
    (replica.unwrap_or_default(), parts.next().and_then(|part| part.parse().ok()).unwrap_or_default())
}

/// Returns the Kubernetes node that last mounted a PVC. `None` if the PVC was never mounted, so its volume is empty.
pub(crate) fn home_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.annotations().get(labels::MACHINE).map(String::as_str)
}

/// Returns the Kubernetes node on which the program last ran with a PVC that has since moved. See
/// [`labels::LAST_RUN_ON`].
pub(crate) fn last_run_on(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.annotations().get(labels::LAST_RUN_ON).map(String::as_str)
}

/// Returns whether no program has ever run with a PVC.
pub(crate) fn is_unused(claim: &PersistentVolumeClaim) -> bool {
    home_of(claim).is_none() || last_run_on(claim) == Some("")
}

pub(crate) fn is_left_behind(claim: &PersistentVolumeClaim) -> bool {
    claim.annotations().contains_key(labels::LEFT_BEHIND)
}

/// Which Kubernetes nodes can mount a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Reach {
    /// Any Kubernetes node can mount the volume, or no restriction is known.
    #[default]
    Any,
    /// Only some of the available Kubernetes nodes can mount the volume, such as those in one zone.
    Some,
    /// None of the available Kubernetes nodes can mount the volume.
    Pinned,
}

/// A replica's volume, for either the sidecar or the program.
#[derive(Debug, Clone, Default)]
pub(crate) struct Volume {
    /// The suffix that the PVC name adds to the base name.
    pub(crate) suffix: String,
    /// The volume's PVC, or `None` until it has been created.
    pub(crate) claim: Option<PersistentVolumeClaim>,
    /// The Kubernetes node that last mounted the volume.
    pub(crate) home: Option<KubeNode>,
    /// The Kubernetes node from which the volume has moved. Set until the program has run on the new one.
    pub(crate) moved_from: Option<KubeNode>,
    /// Which Kubernetes nodes can mount the volume. Only determined while `home` is unavailable.
    pub(crate) reach: Reach,
    /// Name of the PVC that the replica last left behind on an unavailable Kubernetes node. Only set if that Kubernetes
    /// node is back and the current PVC is still unused, so that the replica can return without losing data.
    pub(crate) returned: Option<String>,
    /// Name of the PVC that the replica is switching away from, if that PVC contains data and is not yet annotated as
    /// left behind.
    pub(crate) superseded: Option<String>,
}

impl Volume {
    /// Chooses a replica's PVC among those with the same base name. `mounted` is the PVC in the replica's pod.
    pub(crate) fn choose(
        replica: u8,
        claims: &[PersistentVolumeClaim],
        mounted: Option<&str>,
        kube_node: impl Fn(&str) -> KubeNode,
    ) -> Self {
        let own = || claims.iter().filter(|claim| position(claim).0 == replica);
        let is_mounted = |claim: &PersistentVolumeClaim| claim.metadata.name.as_deref() == mounted;
        let is_reachable =
            |claim: &PersistentVolumeClaim| home_of(claim).is_some_and(|home| kube_node(home).is_available());
        // If two PVCs contain data, the user has removed the left-behind annotation from the unmounted PVC in order to
        // switch back to it.
        let rank = |claim: &&PersistentVolumeClaim| {
            (
                is_reachable(claim) && !is_mounted(claim),
                is_mounted(claim),
                home_of(claim).is_some(),
                Reverse(position(claim)),
            )
        };
        let chosen = own().filter(|claim| !is_left_behind(claim)).max_by_key(rank);
        let next = own().map(|claim| position(claim).1 + 1).max().unwrap_or_default();
        let generation = chosen.map_or(next, |claim| position(claim).1);

        let is_unused = chosen.is_none_or(is_unused);
        let last = own()
            .filter(|claim| is_left_behind(claim))
            .max_by_key(|claim| claim.annotations().get(labels::LEFT_BEHIND));
        let switches = chosen.is_some_and(|claim| is_reachable(claim) && !is_mounted(claim));
        let superseded =
            own().find(|claim| !is_left_behind(claim) && home_of(claim).is_some() && Some(*claim) != chosen);
        Self {
            suffix: if (replica, generation) == (0, 0) { String::new() } else { format!(".{replica}.{generation}") },
            claim: chosen.cloned(),
            home: chosen.and_then(home_of).map(&kube_node),
            moved_from: chosen.and_then(last_run_on).filter(|name| !name.is_empty()).map(&kube_node),
            reach: Reach::Any,
            returned: last.filter(|claim| is_unused && is_reachable(claim)).map(kube::ResourceExt::name_any),
            superseded: superseded.filter(|_| switches).map(kube::ResourceExt::name_any),
        }
    }

    /// Returns the Kubernetes node that last mounted the volume, if that Kubernetes node is now down or cordoned.
    pub(crate) fn stranded_on(&self) -> Option<&KubeNode> {
        self.home.as_ref().filter(|home| !home.is_available())
    }
}

/// One replica of a workload.
#[derive(Debug, Clone, Default)]
pub(crate) struct Replica {
    pub(crate) number: u8,
    pub(crate) sidecar: Volume,
    /// The volume for the program's `spec.state` directory, or `None` without that field.
    pub(crate) program: Option<Volume>,
    /// The replica's standby pod. The active replica only has one while it is being promoted.
    pub(crate) standby: Option<Pod>,
}

impl Replica {
    pub(crate) fn volumes(&self) -> impl Iterator<Item = &Volume> {
        [&self.sidecar].into_iter().chain(&self.program)
    }
}

/// The state of a pod's signing Lease, which is read while the pod's Kubernetes node may have failed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct LeaseState {
    /// Name and resource version of the Lease. `None` if the pod has no Lease.
    pub(crate) object: Option<(String, String)>,
    pub(crate) has_holder: bool,
    /// Whether the operator has just taken the Lease from its holder.
    pub(crate) is_released: bool,
    /// Whether the Lease is no longer being renewed.
    pub(crate) is_expired: bool,
}

/// The replicas of a workload, and the Kubernetes nodes that they run on.
#[derive(Debug, Clone, Default)]
pub(crate) struct Placement {
    pub(crate) active: Replica,
    pub(crate) standbys: Vec<Replica>,
    /// Standby pods of replicas that the spec no longer asks for.
    pub(crate) surplus_pods: Vec<Pod>,
    /// Names of the Services of those surplus replicas.
    pub(crate) surplus_services: Vec<String>,
    /// The workload's PVCs that are no longer used, because they could not follow their replica to another Kubernetes
    /// node.
    pub(crate) left_behind: Vec<PersistentVolumeClaim>,
    /// The Kubernetes nodes of the workload's pods.
    pub(crate) kube_nodes: Vec<KubeNode>,
    /// Whether there is an available Kubernetes node without a pod of this workload. Only determined while one of the
    /// workload's Kubernetes nodes is unavailable.
    pub(crate) has_spare_kube_node: bool,
    /// The state of the active pod's signing Lease. Only read while the pod's Kubernetes node may have failed.
    pub(crate) lease: Option<LeaseState>,
}

impl Placement {
    /// Interval between reads of a pod's signing Lease while the pod's Kubernetes node may have failed.
    pub(crate) const LEASE_RECHECK: Duration = Duration::from_secs(2);

    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        [&self.active].into_iter().chain(&self.standbys)
    }

    /// Returns whether the standbys depend on checkpoints. They do not until the active replica has mounted the volume
    /// that `wallet` implies, because a running pod without that volume saves no checkpoint.
    pub(crate) fn has_files_to_copy(&self, workload: &Workload) -> bool {
        let is_used = self.active.program.as_ref().is_some_and(|volume| volume.home.is_some());
        workload.spec.checkpoint().is_some() && (is_used || !workload.spec.is_state_implied)
    }

    /// Returns the pod's Kubernetes node, or `None` if the pod has not been scheduled.
    pub(crate) fn kube_node_of(&self, pod: &Pod) -> Option<&KubeNode> {
        let name = super::kube_node::name_of(pod)?;
        self.kube_nodes.iter().find(|kube_node| kube_node.name == name)
    }
}
