//! `move`: switches a workload over to another Kubernetes node, if all its data can follow.

use anyhow::{Context as _, Result, bail, ensure};
use crds::v1alpha1::ReplicaStatus;
use crds::v1alpha1::annotations::{ACTIVE_REPLICA, PREFERRED_MACHINE, RESTART};
use crds::v1alpha1::conditions::{STANDBYS_READY, STATE_COPIED, UP_TO_DATE};
use k8s_openapi::api::core::v1::{Node, NodeSelector, PersistentVolume, PersistentVolumeClaim, Pod};
use serde_json::json;

use crate::cluster::kube_node::matches;
use crate::cluster::kubectl::{Kubectl, List};
use crate::cluster::target::{Target, kube_node};
use crate::cluster::wait::Wait;

/// Switch over to a standby or to another Kubernetes node.
///
/// If spec.replicas configures standbys, a standby takes over from the latest checkpoint. Otherwise, the pod restarts
/// on another Kubernetes node that can mount all of its volumes. The command refuses a switchover that would leave data
/// behind.
///
/// Without standbys, later pods also prefer the new Kubernetes node.
///
/// To migrate a validator or miner from pm2 or Docker Compose, use `adopt` instead.
///
/// The command needs permission to patch the resource. Without standbys, it also needs permission to patch pods, list
/// Nodes, and get PersistentVolumes and PVCs.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Switch over to the first eligible standby or Kubernetes node
  kubectl mycelium move val-1

  # Switch over to the Kubernetes node worker-2
  kubectl mycelium move val-1 --to worker-2")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// Kubernetes node name or replica number to switch over to. Default: the first eligible one.
    #[arg(long, value_name = "MACHINE|REPLICA")]
    to: Option<String>,
    /// Switch over even if the standby's checkpoint is incomplete, or lacks the files needed to roll back an update
    /// that is still on trial.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find_managed(kubectl, &args.name)?;
    let (from, to) = (kube_node(target.pod()?), args.to.as_deref());
    let replicas = &target.workload.status.replicas;
    let is_active = replicas.iter().any(|one| one.role == "active" && to == Some(&one.replica.to_string()));
    if to == Some(from) || is_active {
        return target.say(&format!("already runs on {from}"));
    }
    let has_standbys = target.workload.spec["replicas"].as_u64() > Some(1);
    let wanted = if has_standbys { switch(&target, to, args.force)? } else { reschedule(&target, to)? };
    if !args.wait.is_on {
        return target.say(&format!("is moving to {wanted}"));
    }
    let pod = target.until_ready(&args.wait.timeout, UP_TO_DATE, |_, pod| Ok(target.is_other(pod)))?;
    let found = kube_node(&pod);
    ensure!(
        found == wanted || (to.is_none() && found != from),
        "the new pod runs on {found}, not on {wanted}: check the free resources and the taints of {wanted}, and the template's affinity"
    );
    target.say(&format!("moved from {from} to {found}"))
}

/// Promotes a standby, and returns the name of its Kubernetes node.
fn switch(target: &Target, to: Option<&str>, force: bool) -> Result<String> {
    // `UnsupportedFiles` does not block a switchover, because the checkpoint contains all other files.
    let lost =
        target.workload.condition(STATE_COPIED).filter(|it| it.status == "False" && it.reason != "UnsupportedFiles");
    if let (Some(lost), false) = (lost, force) {
        bail!("a standby would start without some files: {}. To switch anyway, pass --force", lost.message);
    }
    let standby = standby(&target.workload.status.replicas, to).with_context(|| {
        target
            .workload
            .condition(STANDBYS_READY)
            .map_or("the status has no standbys yet".into(), |it| it.message.clone())
    })?;
    let annotations = json!({ ACTIVE_REPLICA: standby.replica.to_string() });
    target.patch_workload(&json!({ "metadata": { "annotations": annotations } }))?;
    Ok(standby.node.clone().unwrap_or_default())
}

fn standby<'a>(replicas: &'a [ReplicaStatus], to: Option<&str>) -> Result<&'a ReplicaStatus> {
    let ready = || replicas.iter().filter(|one| one.role != "active" && one.ready);
    let is_named =
        |one: &&ReplicaStatus| to.is_none_or(|to| one.node.as_deref() == Some(to) || one.replica.to_string() == to);
    ready().filter(is_named).min_by_key(|one| !one.image_ready).with_context(|| {
        let names = ready().map(|one| format!("{} on {}", one.replica, one.node.as_deref().unwrap_or_default()));
        match (to, names.collect::<Vec<_>>().join(", ")) {
            (Some(to), names) if !names.is_empty() => {
                format!("--to: `{to}` is not a ready standby: choose from {names}")
            }
            _ => "no standby is ready".into(),
        }
    })
}

/// Restarts the pod with a preference for another Kubernetes node, and returns that Kubernetes node's name.
fn reschedule(target: &Target, to: Option<&str>) -> Result<String> {
    let pod = target.pod()?;
    let mut kube_nodes = target.kubectl.get::<List<Node>>(&["nodes"])?.items;
    kube_nodes.retain(|one| name(one) != kube_node(pod) && to.is_none_or(|to| to == name(one)) && takes(one, pod));
    ensure!(
        !kube_nodes.is_empty(),
        "{} ready, uncordoned and eligible for this pod: `kubectl get nodes` lists them",
        to.map_or("no other Kubernetes node is".into(), |to| format!("--to: `{to}` is not a Kubernetes node that is"))
    );

    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    for claim in volumes.filter_map(|volume| Some(&volume.persistent_volume_claim.as_ref()?.claim_name)) {
        let Some(reach) = reach(&target.kubectl, claim)? else { continue };
        kube_nodes.retain(|one| matches(one, &reach));
        let standbys = if target.workload.is_validator() {
            "set spec.replicas to 3 and switch over to a standby, or "
        } else {
            ""
        };
        ensure!(
            !kube_nodes.is_empty(),
            "the PVC `{claim}` cannot follow the pod to another Kubernetes node: \
             {standbys}use a storage class that several Kubernetes nodes can mount. \
             `kubectl drain {}` moves the pod without its local volumes",
            kube_node(pod)
        );
    }
    let wanted = name(&kube_nodes[0]);
    target.patch_workload(&json!({ "metadata": { "annotations": { PREFERRED_MACHINE: wanted } } }))?;
    target.request(RESTART)?;
    Ok(wanted.into())
}

fn name(kube_node: &Node) -> &str {
    kube_node.metadata.name.as_deref().unwrap_or_default()
}

/// Returns whether a Kubernetes node is likely to accept the pod. The scheduler also checks resources and affinities.
fn takes(kube_node: &Node, pod: &Pod) -> bool {
    let (spec, of_pod) = (kube_node.spec.clone().unwrap_or_default(), pod.spec.clone().unwrap_or_default());
    let mut conditions = kube_node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_tolerated =
        |key: &str| of_pod.tolerations.iter().flatten().any(|it| it.key.as_ref().is_none_or(|own| own == key));
    let labels = kube_node.metadata.labels.clone().unwrap_or_default();
    conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
        && spec.unschedulable != Some(true)
        && spec.taints.iter().flatten().all(|taint| taint.effect == "PreferNoSchedule" || is_tolerated(&taint.key))
        && of_pod.node_selector.iter().flatten().all(|(key, value)| labels.get(key) == Some(value))
}

/// Returns the selector for the Kubernetes nodes that can mount a PVC, or `None` if there is no restriction.
fn reach(kubectl: &Kubectl, claim: &str) -> Result<Option<NodeSelector>> {
    let claim: PersistentVolumeClaim = kubectl.get(&["persistentvolumeclaim", claim])?;
    let Some(volume) = claim.spec.and_then(|spec| spec.volume_name) else { return Ok(None) };
    let volume: PersistentVolume = kubectl.get(&["persistentvolume", &volume])?;
    Ok(volume.spec.and_then(|spec| spec.node_affinity?.required))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ready_standby_with_the_images_is_preferred() {
        let replica = |replica: u8, ready, image_ready| ReplicaStatus {
            replica,
            role: if replica == 0 { "active" } else { "standby" }.into(),
            node: Some(format!("m{replica}")),
            pod: None,
            ready,
            image_ready,
        };
        let all = [replica(0, true, true), replica(1, true, false), replica(2, true, true), replica(3, false, true)];
        assert_eq!([None, Some("1"), Some("m1")].map(|to| standby(&all, to).unwrap().replica), [2, 1, 1]);
        assert!(standby(&all, Some("m3")).unwrap_err().to_string().ends_with("choose from 1 on m1, 2 on m2"));
    }

    #[test]
    fn tainted_kube_nodes_and_other_zones_are_no_targets() {
        let kube_node = |taints: serde_json::Value| -> Node {
            let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }] });
            let metadata = json!({ "name": "m", "labels": { "zone": "a" } });
            serde_json::from_value(json!({ "metadata": metadata, "spec": { "taints": taints }, "status": status }))
                .unwrap()
        };
        let (open, tainted) =
            (kube_node(json!([])), kube_node(json!([{ "key": "control-plane", "effect": "NoSchedule" }])));
        assert_eq!([&open, &tainted].map(|kube_node| takes(kube_node, &Pod::default())), [true, false]);
        let in_zone = |zone: &str| {
            let term = json!({ "matchExpressions": [{ "key": "zone", "operator": "In", "values": [zone] }] });
            matches(&open, &serde_json::from_value(json!({ "nodeSelectorTerms": [term] })).unwrap())
        };
        assert_eq!(["a", "b"].map(in_zone), [true, false]);
    }
}
