//! The replicas of a node, with their volumes and machines.
//!
//! A replica is a set of volumes, and for a validator a member of the group. The *active* replica runs the pod with the program, which
//! always has the node's name. Each other one runs a standby pod.
//!
//! A volume that cannot follow its replica to another machine is *left behind*: its claim gets an annotation, and the replica gets a
//! claim of the next generation. The first claim of replica 0 has the base name, and all others end in `.REPLICA.GENERATION`.

use std::cmp::Reverse;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;

use crate::model::kube_node::KubeNode;
use crate::model::labels;

/// Numbers of the replicas in ascending order. The active one stays when `count` shrinks.
pub(crate) fn numbers(active: u8, count: u8) -> Vec<u8> {
    let others = (0..).filter(|number| *number != active).take(usize::from(count.saturating_sub(1)));
    let mut numbers: Vec<u8> = others.chain([active]).collect();
    numbers.sort_unstable();
    numbers
}

/// The replica whose volumes a pod mounts.
pub(crate) fn of_pod(pod: &Pod) -> u8 {
    pod.labels().get(labels::REPLICA).and_then(|number| number.parse().ok()).unwrap_or_default()
}

/// Name of a claim without replica and generation. The name of a node has no dot.
pub(crate) fn base_name(claim: &str) -> &str {
    claim.split_once('.').map_or(claim, |(base, _)| base)
}

/// Replica and generation of a claim.
fn position(claim: &PersistentVolumeClaim) -> (u8, u32) {
    let name = claim.name_any();
    let mut parts = name.split('.').skip(1);
    let replica = parts.next().and_then(|part| part.parse().ok());
    (replica.unwrap_or_default(), parts.next().and_then(|part| part.parse().ok()).unwrap_or_default())
}

/// The machine that has mounted a claim last. `None` if none ever has, so the volume is empty.
pub(crate) fn home_of(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.annotations().get(labels::MACHINE).map(String::as_str)
}

/// See [`labels::LAST_RUN_ON`].
pub(crate) fn last_run_on(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.annotations().get(labels::LAST_RUN_ON).map(String::as_str)
}

/// Whether no program has run with a claim.
pub(crate) fn is_unused(claim: &PersistentVolumeClaim) -> bool {
    home_of(claim).is_none() || last_run_on(claim) == Some("")
}

pub(crate) fn is_left_behind(claim: &PersistentVolumeClaim) -> bool {
    claim.annotations().contains_key(labels::LEFT_BEHIND)
}

/// Which machines can mount a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Reach {
    /// All, or it is not known.
    #[default]
    Any,
    /// Some of the available ones, such as those of a zone.
    Some,
    /// None of the available ones.
    Pinned,
}

/// The volume of a replica for the sidecar, or for the program.
#[derive(Debug, Clone, Default)]
pub(crate) struct Volume {
    /// What the name of its claim adds to the base name.
    pub(crate) suffix: String,
    /// `None` until it is created.
    pub(crate) claim: Option<PersistentVolumeClaim>,
    /// The machine that has mounted it last.
    pub(crate) home: Option<KubeNode>,
    /// The machine from which it has moved, until the program has run on the new one.
    pub(crate) moved_from: Option<KubeNode>,
    /// Known only while the home is not available.
    pub(crate) reach: Reach,
    /// The claim before an unused one, if its machine is back: nothing is lost if the replica returns to it.
    pub(crate) returned: Option<String>,
    /// The claim that this one replaces, if that has data and no annotation yet.
    pub(crate) superseded: Option<String>,
}

impl Volume {
    /// Chooses among the claims with one base name. `mounted` is the one in the replica's pod.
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
        // If two have data, the user has removed the annotation of the one that is not mounted, and wants it back.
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

    /// Its home, if no pod can start there.
    pub(crate) fn stranded_on(&self) -> Option<&KubeNode> {
        self.home.as_ref().filter(|home| !home.is_available())
    }
}

/// One replica.
#[derive(Debug, Clone, Default)]
pub(crate) struct Replica {
    pub(crate) number: u8,
    pub(crate) sidecar: Volume,
    /// `None` without `spec.state`.
    pub(crate) program: Option<Volume>,
    /// Its standby pod. The active replica has one only while it is being promoted.
    pub(crate) standby: Option<Pod>,
}

impl Replica {
    pub(crate) fn volumes(&self) -> impl Iterator<Item = &Volume> {
        [&self.sidecar].into_iter().chain(&self.program)
    }
}

/// The signing Lease of a pod that may be lost.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct LeaseState {
    /// Name and version. `None` if the pod has no Lease.
    pub(crate) object: Option<(String, String)>,
    pub(crate) has_holder: bool,
    /// Whether the operator has just taken it from its holder.
    pub(crate) is_released: bool,
    /// Whether nobody renews it.
    pub(crate) is_expired: bool,
}

/// The replicas of a node, and the machines around them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Placement {
    pub(crate) active: Replica,
    pub(crate) standbys: Vec<Replica>,
    /// Standby pods of replicas that the spec no longer asks for.
    pub(crate) surplus_pods: Vec<Pod>,
    /// Their Services.
    pub(crate) surplus_services: Vec<String>,
    /// All claims of the node that were left behind.
    pub(crate) left_behind: Vec<PersistentVolumeClaim>,
    /// The machines of the node's pods.
    pub(crate) kube_nodes: Vec<KubeNode>,
    /// Whether a machine is available that has no pod of the node. Known only while a machine of the node is not available.
    pub(crate) has_spare_kube_node: bool,
    /// Read only while the active pod may be lost.
    pub(crate) lease: Option<LeaseState>,
}

impl Placement {
    /// Interval in which the Lease of a pod is read while the pod may be lost.
    pub(crate) const LEASE_RECHECK: Duration = Duration::from_secs(2);

    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        [&self.active].into_iter().chain(&self.standbys)
    }

    /// `None` if the pod has not been scheduled.
    pub(crate) fn kube_node_of(&self, pod: &Pod) -> Option<&KubeNode> {
        let name = super::kube_node::name_of(pod)?;
        self.kube_nodes.iter().find(|kube_node| kube_node.name == name)
    }
}
