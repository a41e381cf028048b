//! Computes the steps that bring a node to its spec. Pure.
//!
//! A pod is replaced by deleting it, seeing it gone, and making the new one: two pods of a node would be two signers.
//! A node that gets another hotkey first reserves it, then replaces its pod, and then releases the old hotkey.
//! Whatever is wrong with a spec, a pod that works is left alone until the spec is corrected.

use std::collections::BTreeMap;
use std::time::Duration;

use crds::v1alpha1::conditions::reason;
use crds::v1alpha1::{Network, ReservationHolder};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use sidecar_util::{Hotkey, NetUid};

use crate::model::genesis::genesis;
use crate::model::machine::Machine;
use crate::model::node::NodeObject;
use crate::model::replicas::{self, Replica};
use crate::model::{labels, pod_health};
use crate::node::observe::{Observed, Reservation, pod_ip};
use crate::node::signing_lease::SigningLeases;
use crate::node::spec_check::spec_problem;
use crate::resources::pod::{
    DefaultImage, PodContext, Revision, config_version_of, is_asked_in_earlier_form, pod, prefer_machine,
};
use crate::resources::ports::SidecarPorts;
use crate::resources::settings::ObservedSettings;
use crate::resources::sidecar::{TOKEN_LIFETIME, has_settings};
use crate::resources::{
    claim, lease, reservation, role, role_binding, service, service_account, settings, standby, variables,
};
use crate::rollout::decide::DisruptionReason;

mod failover;
mod owners;
mod standbys;
mod step;
mod trial;
mod undo;
mod updates;

pub(crate) use step::{ApplyPhase, Disruption, DisruptionMethod, Step};
pub(crate) use updates::UpdatesReport;

/// Why a node gets no pod, or keeps the one it has as it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BlockedReason {
    /// The spec, or what it refers to, must be corrected.
    Invalid { reason: &'static str, message: String },
    /// The chain is not known yet, so the hotkey cannot be reserved on it.
    WaitingForChain,
    /// Another resource runs the hotkey.
    Taken(ReservationHolder),
    /// Asked for by `spec.suspend`.
    Suspended,
    /// Asked for by `spec.paused`.
    Paused,
}

/// Why a node is blocked, if it is. The first reason found is the one to correct first.
pub(crate) fn blocked_reason(node: &NodeObject, observed: &Observed) -> Option<BlockedReason> {
    let Some(network) = observed.network.as_deref() else {
        let name = &node.spec.network;
        if let Some(problem) = &observed.network_problem {
            let message = format!("networkRef.name: Network `{name}` cannot be read: {problem}: correct the Network");
            return Some(BlockedReason::Invalid { reason: reason::NETWORK_UNREADABLE, message });
        }
        let message =
            format!("networkRef.name: Network `{name}` does not exist: create the Network, or name an existing one");
        return Some(BlockedReason::Invalid { reason: reason::NETWORK_NOT_FOUND, message });
    };
    if let Some(message) = spec_problem(node, network) {
        return Some(BlockedReason::Invalid { reason: reason::INVALID_FIELD, message });
    }
    if let Some(Err(problem)) = &observed.hotkey {
        let (reason, message) = problem.explain(&node.key.namespace);
        return Some(BlockedReason::Invalid { reason, message });
    }
    match &observed.reservation {
        Reservation::Unknown => Some(BlockedReason::WaitingForChain),
        _ if node.spec.paused => Some(BlockedReason::Paused),
        // Two nodes can exchange their hotkeys: a suspended one releases its own.
        _ if node.spec.suspend => Some(BlockedReason::Suspended),
        Reservation::Taken(holder) => Some(BlockedReason::Taken(holder.clone())),
        Reservation::Free | Reservation::Abandoned { .. } | Reservation::Held => None,
    }
}

/// What to do about a node.
#[derive(Debug, Clone, Default)]
pub(crate) struct Plan {
    /// A claim and the hotkey to label it with, before all steps. The status is about to name another hotkey, and then
    /// nothing else records whose journal the volume contains.
    pub(crate) label_claim: Option<(String, Hotkey)>,
    /// Changes that bring the node nearer to its spec. Nothing is to be done if there are none.
    pub(crate) steps: Vec<Step>,
    /// The last working pod, if it is not the one of [`Step::CreatePod`]. It is created if the API server refuses that one.
    pub(crate) fallback: Option<Box<Pod>>,
    /// Why the node runs its last working pod and not the one that the spec asks for.
    pub(crate) rolled_back: Option<String>,
    /// Why the pod has not left a machine that is not available.
    pub(crate) waits_for_machine: Option<String>,
    pub(crate) updates: Option<UpdatesReport>,
    /// Requeue delay, for decisions that depend on time.
    pub(crate) requeue_after: Option<Duration>,
}

impl Plan {
    fn requeue_within(&mut self, delay: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(delay, |other| other.min(delay)));
    }
}

impl From<Vec<Step>> for Plan {
    fn from(steps: Vec<Step>) -> Self {
        Self { steps, ..Self::default() }
    }
}

/// The steps that bring a node nearer to its spec.
pub(crate) fn plan(node: &NodeObject, observed: &Observed, default_image: &DefaultImage, now: Timestamp) -> Plan {
    Plan { label_claim: observed.unlabelled_claim.clone(), ..plan_steps(node, observed, default_image, now) }
}

fn plan_steps(node: &NodeObject, observed: &Observed, default_image: &DefaultImage, now: Timestamp) -> Plan {
    let Some(network) = observed.network.as_deref() else { return Plan::default() };
    let Some(leases) = SigningLeases::of(node, observed) else { return Plan::default() };
    match blocked_reason(node, observed) {
        None => {}
        Some(BlockedReason::Suspended) => {
            return Plan::from([without_pod(observed), Vec::from_iter(leases.upgrade_step(default_image))].concat());
        }
        Some(BlockedReason::Invalid { .. }) => return trial::keep_working(node, observed, &leases, now),
        Some(_) => return Plan::default(),
    }
    let Some(Ok(hotkey)) = &observed.hotkey else { return Plan::default() };
    let reserve = reserve(node, observed);
    // A pod with another hotkey runs until the API server has accepted the next one.
    if !reserve.is_empty() && observed.old_hotkey.is_none() {
        return reserve.into();
    }
    let mut steps = vec![Step::ServiceAccount(Box::new(service_account::service_account(node)))];
    let access = leases.current();
    steps.extend(access.map(|access| Step::Role(Box::new(role::role(node, access)))));
    let last_good = observed.last_good.iter().map(|record| &record.pod);
    steps.push(Step::RoleBinding(Box::new(role_binding::role_binding(node, observed.pod.iter().chain(last_good)))));
    if let Some(access) = access.filter(|access| access.may_hold) {
        steps.push(Step::Lease(Box::new(lease::lease(node, access.name, hotkey))));
    }
    // The pod that runs can have other ports than the spec.
    let ports = observed.pod.as_ref().map_or_else(|| SidecarPorts::of_spec(&node.spec), SidecarPorts::of_pod);
    steps.extend(service::sidecar_service(node, ports).map(|service| Step::Service(Box::new(service))));
    match service::axon_service(node, observed.pod.as_ref()) {
        Some(axon) => steps.push(Step::Service(Box::new(axon))),
        None if observed.axon_service.is_some() => {
            steps.push(Step::DeleteService(service::axon_service_name(&node.key)));
        }
        None => {}
    }
    steps.extend(claims(node, observed, network, hotkey, &observed.placement.active));
    steps.extend(standbys::objects(node, observed, network, hotkey));
    steps.extend(variables::config_maps(node, network).into_iter().map(|map| Step::Variables(Box::new(map))));
    let axon = observed.axon.as_ref().and_then(|axon| axon.as_ref().ok().copied());
    let settings = settings::config_map(node, ObservedSettings { axon, restart: observed.restart });
    // Settings that were removed from the spec must not stay in force.
    let settings = settings.or_else(|| observed.has_settings.then(|| settings::empty(node)));
    steps.extend(settings.map(|settings| Step::Settings(Box::new(settings))));
    steps.extend(release(observed));
    steps.extend(leases.upgrade_step(default_image));
    let version = observed.config_version.as_deref().or_else(|| observed.pod.as_ref().and_then(config_version_of));
    let mut plan = Plan::from(steps);
    let context = PodContext {
        network,
        default_image,
        lease: leases.next(),
        shared_lease: &leases.shared,
        claim: &observed.claim_name,
        config_version: version,
        axon,
        restart: observed.restart,
    };
    let asked_for = updates::follow(&mut plan, node, observed, pod(node, context), now);
    if observed.pod.as_ref().is_some_and(|live| is_asked_in_earlier_form(live, node, context)) {
        let annotations = json!({ labels::ASKED: Revision::of(&asked_for).asked });
        plan.steps.push(Step::PatchPod(json!({ "metadata": { "annotations": annotations } })));
        return plan;
    }
    plan_pod(&mut plan, node, observed, &leases, &asked_for, now);
    owners::add_reservation(&mut plan, node, observed);
    plan
}

/// The claims of a replica. That of a new hotkey waits until the old pod is gone.
fn claims(node: &NodeObject, observed: &Observed, network: &Network, hotkey: &Hotkey, replica: &Replica) -> Vec<Step> {
    let name = format!("{}{}", observed.claim_name, replica.sidecar.suffix);
    let of_sidecar = claim::claim(node, network, replica.sidecar.claim.as_ref(), &name, hotkey);
    let of_sidecar = observed.old_hotkey.is_none().then_some(of_sidecar);
    let claims = of_sidecar.into_iter().chain(claim::program_claim(node, replica.program.as_ref()));
    claims.map(|claim| Step::Claim(Box::new(claim))).collect()
}

/// Takes the hotkey on the subnet, unless a node has it.
fn reserve(node: &NodeObject, observed: &Observed) -> Vec<Step> {
    let Some(network) = observed.network.as_deref() else { return Vec::new() };
    let (Some(genesis), Some(Ok(hotkey))) = (genesis(network), &observed.hotkey) else { return Vec::new() };
    let netuid = NetUid(network.spec.netuid);
    let reserve = || Step::Reserve(Box::new(reservation::reservation(node, genesis, netuid, hotkey)));
    match &observed.reservation {
        Reservation::Free => vec![reserve()],
        Reservation::Abandoned { name, uid } => vec![Step::Release { name: name.clone(), uid: uid.clone() }, reserve()],
        Reservation::Unknown | Reservation::Held | Reservation::Taken(_) => Vec::new(),
    }
}

/// Frees the hotkeys that the node had before.
fn release(observed: &Observed) -> impl Iterator<Item = Step> {
    observed.outdated.iter().map(|held| Step::Release { name: held.name.clone(), uid: held.uid.clone() })
}

/// A suspended node keeps everything but its pod.
fn without_pod(observed: &Observed) -> Vec<Step> {
    let running = observed.pod.as_ref().is_some_and(|pod| pod.metadata.deletion_timestamp.is_none());
    let stop =
        Disruption { reason: DisruptionReason::Suspend, revision: String::new(), method: DisruptionMethod::StopPod };
    // The active pod needs the standbys for its last checkpoint.
    let standbys = standbys::remove_all(&observed.placement).filter(|_| observed.pod.is_none());
    release(observed).chain(running.then(|| Step::Disrupt(Box::new(stop)))).chain(standbys).collect()
}

fn plan_pod(
    plan: &mut Plan,
    node: &NodeObject,
    observed: &Observed,
    leases: &SigningLeases<'_>,
    asked_for: &Pod,
    now: Timestamp,
) {
    let mut wanted = asked_for.clone();
    if let Some(record) = &observed.last_good
        && let Some(failure) = record.failure_of(asked_for)
    {
        wanted = record.pod_again(asked_for, leases.next());
        plan.rolled_back = Some(trial::rolled_back(node, record, failure));
        // The failure can be taken off the record, and that is not watched.
        plan.requeue_within(trial::PROVEN_AFTER);
    }
    if !failover::plan(plan, node, observed, now) {
        plan_active(plan, node, observed, leases, (asked_for, &wanted), now);
    }
    standbys::plan(plan, node, observed, &wanted, now);
}

/// Plans the pod of the active replica. `wanted` is the pod that the spec asks for, or the last working one.
fn plan_active(
    plan: &mut Plan,
    node: &NodeObject,
    observed: &Observed,
    leases: &SigningLeases<'_>,
    (asked_for, wanted): (&Pod, &Pod),
    now: Timestamp,
) {
    let active = &observed.placement.active;
    let wanted = standby::assign(wanted.clone(), node, active);
    let Some(live) = &observed.pod else {
        // A pod that is made before the file it mounts waits for the kubelet's next try.
        if observed.config_version.is_some() && active.standby.is_none() {
            let wanted = standby::assign(trial::next_pod(node, observed, leases, wanted), node, active);
            let other = observed.last_good.as_ref().filter(|record| Revision::of(&record.pod) != Revision::of(&wanted));
            let other = other.map(|record| standby::assign(record.pod_again(asked_for, leases.next()), node, active));
            plan.fallback = other.map(Box::new);
            plan.steps.push(Step::CreatePod(Box::new(prefer_machine(wanted, node))));
        }
        return;
    };
    if pod_health::has_ended(live) {
        plan.steps.extend(remove_ended(observed, live));
        return;
    }
    if live.metadata.deletion_timestamp.is_some() {
        return;
    }
    if node.active_replica.is_none() && replicas::of_pod(live) > 0 {
        plan.steps.push(Step::Activate(active.number));
    }
    if observed.old_hotkey.is_none() && !standby::is_assigned(live, active) {
        let (reason, method) = (DisruptionReason::Replica, DisruptionMethod::StopPod);
        if pod_health::has_started(live) {
            plan.steps.push(Step::Disrupt(Box::new(Disruption { reason, revision: String::new(), method })));
        } else {
            plan.steps.extend(standbys::remove(&observed.placement, live, "it gets other volumes"));
        }
        return;
    }
    let (is, should) = (Revision::of(live), Revision::of(&wanted));
    // Pods of an earlier version of the operator do not mount the settings.
    let lacks_settings = settings::config_map(node, ObservedSettings::default()).is_some()
        || observed.axon.as_ref().is_some_and(Result::is_ok);
    let lacks_settings = lacks_settings && !has_settings(live) && has_settings(&wanted);
    let lacks_lease = leases.needs_new_pod();
    let replace = is.asked != should.asked || is.made != should.made || lacks_settings || lacks_lease;
    plan.steps.extend(pod_patch(live, &wanted, replace).map(Step::PatchPod));
    let repair = lacks_lease || has_rejected_token(node, observed, live, now) || has_outdated_hotkey(observed);
    // A pod that waits for its machine has no fault.
    let is_judged = !repair && plan.waits_for_machine.is_none();
    let is_given_up = is_judged && trial::try_out(plan, node, observed, (live, Some(asked_for)), now);
    if is_given_up {
        return;
    }
    let edited = (is.asked != should.asked && !is.asked.is_empty()) || lacks_settings;
    // An edit and a repair replace the pod anyway. A shared change may wait for much longer.
    if live.annotations().contains_key(labels::RESTART) && !edited && !repair {
        plan.steps.push(trial::stop(DisruptionReason::Restart));
        return;
    }
    if is == should && !lacks_settings && !repair {
        return;
    }
    let own = edited || (!replace && node.spec.sidecar.image.is_some());
    let restart = json!({
        "metadata": { "annotations": { labels::SIDECAR_IMAGE: should.image, labels::SIDECAR_CHANGED: now.to_string() } },
        "spec": { "initContainers": [{ "name": labels::SIDECAR, "image": should.image }] },
    });
    plan.steps.push(Step::Disrupt(Box::new(Disruption {
        reason: match own {
            _ if observed.old_hotkey.is_some() => DisruptionReason::Hotkey,
            _ if repair => DisruptionReason::Repair,
            _ if plan.rolled_back.is_some() => DisruptionReason::Rollback,
            true => DisruptionReason::Edit,
            false => DisruptionReason::Upgrade,
        },
        revision: should.shared(),
        method: if replace || is == should {
            DisruptionMethod::ReplacePod { pod: Box::new(wanted), reserve: reserve(node, observed) }
        } else {
            DisruptionMethod::RestartSidecar(restart)
        },
    })));
}

fn remove_ended(observed: &Observed, live: &Pod) -> Option<Step> {
    const WHY: &str = "the pod has ended";
    // The kubelet of a machine that was shut down would never confirm the deletion.
    let is_down = observed.placement.machine_of(live).is_some_and(Machine::is_down);
    standbys::remove(&observed.placement, live, WHY).map(|forced| if is_down { forced } else { Step::DeletePod(WHY) })
}

/// Whether the API server rejects the token of the pod, because its ServiceAccount was deleted and created again. The sidecar cannot
/// renew its signing lease then, and the kubelet keeps the token for most of its lifetime, also if the sidecar restarts.
fn has_rejected_token(node: &NodeObject, observed: &Observed, live: &Pod, now: Timestamp) -> bool {
    let own = observed.account_created.filter(|_| service_account::of_pod(node) == node.key.object_name());
    let times = own.zip(live.creation_timestamp().map(|time| time.0));
    times.is_some_and(|(account, pod)| {
        account > pod && Duration::try_from(now.duration_since(account)).is_ok_and(|age| age < TOKEN_LIFETIME)
    })
}

/// Whether the sidecar started while the Secret had another hotkey. It reads the file only once, and cannot sign with the Lease of
/// the pod.
fn has_outdated_hotkey(observed: &Observed) -> bool {
    let wanted = observed.hotkey.as_ref().and_then(|hotkey| hotkey.as_ref().ok());
    observed.sidecar.body().zip(wanted).is_some_and(|(sidecar, wanted)| sidecar.hotkey != *wanted)
}

/// What is to be put right in a running pod: labels and annotations. Those that say how the pod was made change with the pod.
fn pod_patch(live: &Pod, desired: &Pod, replace: bool) -> Option<Value> {
    let mut annotations = desired.annotations().clone();
    annotations.remove(labels::SIDECAR_IMAGE);
    annotations.remove(labels::LEASE);
    if pod_ip(live).is_none() {
        // The kubelet reads the files when it starts the pod, and only later needs the annotations to refresh them.
        annotations.retain(|name, _| ![labels::CONFIG_VERSION, labels::SETTINGS_VERSION].contains(&name.as_str()));
    }
    if replace {
        // The others describe the next pod.
        annotations.retain(|name, _| [labels::CONFIG_VERSION, labels::SETTINGS_VERSION].contains(&name.as_str()));
    }
    let mut patch = json!({});
    if live.owner_references().is_empty() {
        // A restore from a backup drops the owners, and `kubectl drain` refuses such a pod.
        patch["metadata"]["ownerReferences"] = json!(desired.owner_references());
    }
    let lacks = [("labels", live.labels(), desired.labels()), ("annotations", live.annotations(), &annotations)];
    for (name, live, wanted) in lacks {
        let entries = missing(live, wanted);
        if entries != json!({}) {
            patch["metadata"][name] = entries;
        }
    }
    (patch != json!({})).then_some(patch)
}

/// The wanted entries that a live map lacks or has otherwise.
fn missing(live: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> Value {
    let entries = wanted.iter().filter(|(key, value)| live.get(*key) != Some(value));
    entries.map(|(key, value)| (key.clone(), json!(value))).collect()
}

#[cfg(test)]
mod tests;
