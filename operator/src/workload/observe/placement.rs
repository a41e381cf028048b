//! Finds a workload's replicas with their volumes and Kubernetes nodes. Everything is read from caches, unless a
//! Kubernetes node appears to be failing.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{NodeSelector, PersistentVolume, PersistentVolumeClaim, Pod};
use kube::{Api, ResourceExt as _};
use sidecar_util::MemberId;
use sidecar_util::http::SignerState;

use super::{get, volumes};
use crate::clock;
use crate::context::Context;
use crate::error::{ApiContext as _, Error};
use crate::model::kube_node::{self, KubeNode};
use crate::model::replicas::{self, LeaseState, Placement, Reach, Replica, Volume};
use crate::model::workload::{Kind, Workload};
use crate::model::{labels, pod_health};
use crate::probes::sidecars::PollResult;
use crate::resources::{claim, service, standby};

/// Returns the placement of the workload's replicas. `claim_name` is the base name of the hotkey's PVCs.
///
/// 1. Finds the PVCs and standby pods that exist.
/// 2. Assigns them to the replicas that the spec asks for, and lists the objects that are no longer needed.
/// 3. If failover is enabled, checks whether the active pod is lost, and where the replicas could run instead.
pub(super) async fn placement(
    ctx: &Context,
    workload: &Workload,
    claim_name: &str,
    pod: Option<&Pod>,
) -> Result<Placement, Error> {
    let key = &workload.key;
    let caches = &ctx.caches;
    let sidecar_claims = volumes::claims_named(ctx, workload, claim_name);
    let program_claims =
        workload.spec.state.as_ref().map(|_| volumes::claims_named(ctx, workload, &claim::program_name(key)));
    let possible_numbers: Vec<u8> = match key.kind {
        Kind::Validator => (0..=MemberId::REPLICA_MAX).collect(),
        Kind::Miner => Vec::new(),
    };
    let mut standby_pods: Vec<Pod> = Vec::new();
    for &number in &possible_numbers {
        if let Some(standby_pod) = caches.pods.get(&key.namespace, &standby::name(key, number)) {
            standby_pods.push(standby_pod.read());
        }
    }

    let active = workload.active_replica.or(pod.map(replicas::of_pod)).unwrap_or_default();
    let numbers = replicas::numbers(active, workload.spec.replicas);
    let replica = |number: u8| {
        let standby = standby_pods.iter().find(|pod| replicas::of_pod(pod) == number);
        let replica_pod = match pod {
            Some(pod) if replicas::of_pod(pod) == number => Some(pod),
            _ => standby,
        };
        let choose = |claims: &[PersistentVolumeClaim], mounted: fn(&Pod) -> Option<&str>| {
            Volume::choose(number, claims, replica_pod.and_then(mounted), |name| caches.kube_node(name))
        };
        Replica {
            number,
            sidecar: choose(&sidecar_claims, claim::mounted),
            program: program_claims.as_deref().map(|claims| choose(claims, claim::mounted_by_program)),
            standby: standby.cloned(),
        }
    };

    let is_surplus = |number: &u8| numbers.len() == 1 || !numbers.contains(number);
    let services =
        possible_numbers.into_iter().filter(is_surplus).map(|number| service::replica_service_name(key, number));
    let kube_nodes = pod.into_iter().chain(&standby_pods).filter_map(kube_node::name_of);
    let all_claims = sidecar_claims.iter().chain(program_claims.iter().flatten());
    let mut placement = Placement {
        active: replica(active),
        standbys: numbers.iter().filter(|number| **number != active).map(|number| replica(*number)).collect(),
        surplus_pods: standby_pods.iter().filter(|pod| !numbers.contains(&replicas::of_pod(pod))).cloned().collect(),
        surplus_services: services.filter(|name| caches.services.get(&key.namespace, name).is_some()).collect(),
        left_behind: all_claims.filter(|claim| replicas::is_left_behind(claim)).cloned().collect(),
        kube_nodes: kube_nodes.map(|name| caches.kube_node(name)).collect(),
        has_spare_kube_node: false,
        lease: None,
    };

    if workload.spec.failover.enabled {
        placement.lease = lease(ctx, workload, pod, &placement).await?;
        add_alternatives(ctx, &mut placement, pod).await?;
    }
    Ok(placement)
}

/// Reads the active pod's signing Lease if the pod's Kubernetes node may have failed. Otherwise returns `None`.
async fn lease(
    ctx: &Context,
    workload: &Workload,
    pod: Option<&Pod>,
    placement: &Placement,
) -> Result<Option<LeaseState>, Error> {
    let sidecar = ctx.sidecars.last_poll(&workload.key);
    let Some(pod) = pod.filter(|pod| may_be_lost(pod, &sidecar, placement)) else {
        ctx.leases.forget(&workload.key);
        return Ok(None);
    };

    let lease = match pod.annotations().get(labels::LEASE) {
        Some(name) => get::<Lease>(ctx, &workload.key.namespace, name).await?,
        None => None,
    };
    Ok(Some(ctx.leases.observe(&workload.key, lease.as_ref(), clock::now())))
}

/// Returns whether the active pod may have been lost together with its Kubernetes node.
fn may_be_lost(pod: &Pod, sidecar: &PollResult, placement: &Placement) -> bool {
    // A kubelet can stop responding while its containers keep working.
    let signer = sidecar.body().and_then(|body| body.signer.as_ref());
    if signer.is_some_and(|signer| signer.state == SignerState::Held) {
        return false;
    }
    if placement.kube_node_of(pod).is_some_and(KubeNode::is_down) {
        return true;
    }

    // Kubernetes takes 50 seconds to notice a dead Kubernetes node. An unreachable sidecar that is still reported as
    // running is an earlier sign, because a working kubelet would have reported its failure.
    let has_vanished = matches!(sidecar, PollResult::Unreachable) && pod_health::sidecar_runs(pod);
    has_vanished && !placement.standbys.is_empty()
}

/// Determines where the replicas on unavailable Kubernetes nodes could run instead.
async fn add_alternatives(ctx: &Context, placement: &mut Placement, pod: Option<&Pod>) -> Result<(), Error> {
    let is_stranded = placement.replicas().flat_map(Replica::volumes).any(|volume| volume.stranded_on().is_some());
    if !is_stranded && placement.kube_nodes.iter().all(KubeNode::is_available) {
        return Ok(());
    }

    let available = ctx.caches.kube_nodes.select(KubeNode::is_available);
    // A pod that is still waiting for its volume does not count as occupying its Kubernetes node.
    let pods = pod.into_iter().chain(placement.replicas().filter_map(|replica| replica.standby.as_ref()));
    let used: Vec<&str> = pods.filter(|pod| pod_health::has_started(pod)).filter_map(kube_node::name_of).collect();
    placement.has_spare_kube_node = available.iter().any(|kube_node| !used.contains(&kube_node.name.as_str()));

    let replicas = [&mut placement.active].into_iter().chain(&mut placement.standbys);
    let volumes = replicas.flat_map(|replica| [&mut replica.sidecar].into_iter().chain(&mut replica.program));
    for volume in volumes.filter(|volume| volume.stranded_on().is_some()).collect::<Vec<_>>() {
        volume.reach = match node_affinity(ctx, volume).await? {
            None => Reach::Any,
            Some(selector) if available.iter().any(|kube_node| kube_node.matches(&selector)) => Reach::Some,
            Some(_) => Reach::Pinned,
        };
    }
    Ok(())
}

/// Returns the selector of the Kubernetes nodes that can mount a volume, or `None` if no restriction is known.
async fn node_affinity(ctx: &Context, volume: &Volume) -> Result<Option<NodeSelector>, Error> {
    let Some(name) = volume.claim.as_ref().and_then(|claim| claim.spec.as_ref()?.volume_name.as_ref()) else {
        return Ok(None);
    };
    let found = Api::<PersistentVolume>::all(ctx.client.clone()).get_opt(name).await;
    let found = found.during(|| format!("get PersistentVolume {name}"))?;
    Ok(found.and_then(|volume| volume.spec?.node_affinity?.required))
}
