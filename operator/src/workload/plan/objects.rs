//! Plans the objects that a workload's pods depend on. Pure.

use crds::v1alpha1::Network;
use k8s_openapi::api::core::v1::Pod;
use sidecar_util::config::SidecarTrial;
use sidecar_util::{Hotkey, NetUid};

use crate::model::genesis::genesis;
use crate::model::replicas::Replica;
use crate::model::revision::Revision;
use crate::model::workload::{Kind, Workload};
use crate::resources::ports::SidecarPorts;
use crate::resources::settings::ObservedSettings;
use crate::resources::{
    claim, lease, placeholder, reservation, role, role_binding, service, service_account, settings, source, variables,
};
use crate::workload::axon_address;
use crate::workload::observe::{Observed, Reservation};
use crate::workload::signing_lease::SigningLease;
use crate::workload::step::Step;

/// Returns the steps for all objects that a valid spec requires, apart from pods.
///
/// 1. The ServiceAccount, its Role and `RoleBinding`, and the signing Lease.
/// 2. The Services of the sidecar and the axon.
/// 3. The active replica's PVCs, and then the Services and PVCs that standbys need.
/// 4. Each ConfigMap for the user's containers, and the ConfigMap with the sidecar's settings.
/// 5. The release of hotkeys that the workload no longer uses.
pub(super) fn of_spec(
    workload: &Workload,
    observed: &Observed,
    network: &Network,
    hotkey: &Hotkey,
    lease: &SigningLease<'_>,
    observed_settings: ObservedSettings,
) -> Vec<Step> {
    let mut steps = vec![Step::ServiceAccount(Box::new(service_account::service_account(workload)))];
    if lease.is_in_use() {
        steps.push(Step::Role(Box::new(role::role(workload, &lease.name))));
    }
    let last_working = observed.history.working.iter().map(|working| &*working.pod);
    let pods = observed.pod.iter().chain(last_working);
    steps.push(Step::RoleBinding(Box::new(role_binding::role_binding(workload, pods))));
    if lease.is_in_use() {
        steps.push(Step::Lease(Box::new(lease::lease(workload, &lease.name, hotkey))));
    }

    let ports = sidecar_ports(workload, observed.pod.as_ref());
    if let Some(sidecar) = service::sidecar_service(workload, ports) {
        steps.push(Step::Service(Box::new(sidecar)));
    }
    if let Some(axon) = service::axon_service(workload, observed.pod.as_ref()) {
        steps.push(Step::Service(Box::new(axon)));
    } else if observed.axon_service.is_some() {
        steps.push(Step::DeleteService(service::axon_service_name(&workload.key)));
    }

    steps.extend(claims(workload, observed, network, hotkey, &observed.placement.active));
    steps.extend(of_standbys(workload, observed, network, hotkey));

    for config_map in variables::config_maps(workload, network).into_iter().chain(source::config_map(workload)) {
        steps.push(Step::Variables(Box::new(config_map)));
    }
    if let Some(config_map) = settings::config_map(workload, observed_settings) {
        steps.push(Step::Settings(Box::new(config_map)));
    } else if observed.has_settings {
        // Empty an existing ConfigMap, so that settings that were removed from the spec stop applying.
        steps.push(Step::Settings(Box::new(settings::empty(workload))));
    }

    steps.extend(release(observed));
    steps
}

/// Returns the sidecar ports that a Service must target. A running pod can have different ports from the spec.
fn sidecar_ports(workload: &Workload, pod: Option<&Pod>) -> SidecarPorts {
    match pod {
        Some(pod) => SidecarPorts::of_pod(pod),
        None => SidecarPorts::of_spec(&workload.spec),
    }
}

/// Returns the sidecar's settings that depend on the state of the cluster, such as the axon address to publish.
/// `sidecar` is the image that the spec asks for.
pub(super) fn observed_settings(workload: &Workload, observed: &Observed, sidecar: &str) -> ObservedSettings {
    ObservedSettings {
        trial: SidecarTrial { may_roll_back: workload.key.kind == Kind::Validator && may_roll_back(observed, sidecar) },
        axon: observed.axon.as_ref().and_then(|axon| axon.as_ref().ok().copied()),
        restart: observed.restart,
        correction: axon_address::correction(
            &workload.spec,
            observed.network.as_deref(),
            observed.axon_service.as_ref(),
            observed.pod.as_ref(),
        ),
    }
}

/// Returns whether a rollback could bring back another sidecar. That is already true before the pod gets the image
/// `asked`, so that the new sidecar knows it from its start.
fn may_roll_back(observed: &Observed, asked: &str) -> bool {
    let Some(working) = &observed.history.working else { return false };
    let proven = working.revision().shared.sidecar;
    let live = observed.pod.as_ref().filter(|pod| !placeholder::is_placeholder(pod));
    proven != asked || live.is_some_and(|pod| Revision::of(pod).shared.sidecar != proven)
}

/// Returns the steps for the objects that the last working pod needs in order to be recreated while the spec is
/// invalid.
pub(super) fn of_working_pod(
    workload: &Workload,
    observed: &Observed,
    network: &Network,
    lease: &SigningLease<'_>,
) -> Vec<Step> {
    let active = &observed.placement.active;
    let mut steps = vec![Step::Role(Box::new(role::role(workload, &lease.name)))];
    let Some(hotkey) = workload.recorded_hotkey() else { return steps };
    if active.volumes().any(|volume| volume.claim.is_none()) {
        steps.extend(claims(workload, observed, network, &hotkey, active));
    }
    steps.push(Step::Lease(Box::new(lease::lease(workload, &lease.name, &hotkey))));
    steps
}

/// Returns the steps for the standbys' PVCs and for each replica's Service. Empty if there are no standbys.
fn of_standbys(workload: &Workload, observed: &Observed, network: &Network, hotkey: &Hotkey) -> Vec<Step> {
    let placement = &observed.placement;
    if placement.standbys.is_empty() {
        return Vec::new();
    }

    let mut steps = Vec::new();
    for replica in placement.replicas() {
        let pod = replica.standby.as_ref().or(observed.pod.as_ref());
        let ports = sidecar_ports(workload, pod);
        steps.push(Step::Service(Box::new(service::replica_service(workload, replica.number, ports))));
    }
    for replica in &placement.standbys {
        steps.extend(claims(workload, observed, network, hotkey, replica));
    }
    steps
}

/// Returns the steps for a replica's PVCs. The PVC for a new hotkey is only created once the old pod is gone.
fn claims(
    workload: &Workload,
    observed: &Observed,
    network: &Network,
    hotkey: &Hotkey,
    replica: &Replica,
) -> Vec<Step> {
    let mut steps = Vec::new();
    if observed.old_hotkey.is_none() {
        let name = format!("{}{}", observed.claim_name, replica.sidecar.suffix);
        let sidecar_claim = claim::claim(workload, network, replica.sidecar.claim.as_ref(), &name, hotkey);
        steps.push(Step::Claim(Box::new(sidecar_claim)));
    }
    if let Some(program_claim) = claim::program_claim(workload, replica.program.as_ref()) {
        steps.push(Step::Claim(Box::new(program_claim)));
    }
    steps
}

/// Returns the steps that reserve the hotkey on the subnet, if the reservation is free or abandoned.
pub(super) fn reserve(workload: &Workload, observed: &Observed) -> Vec<Step> {
    let Some(network) = observed.network.as_deref() else { return Vec::new() };
    let Some(genesis) = genesis(network) else { return Vec::new() };
    let Some(Ok(hotkey)) = &observed.hotkey else { return Vec::new() };

    let netuid = NetUid(network.spec.netuid);
    let reserve = || Step::Reserve(Box::new(reservation::reservation(workload, genesis, netuid, hotkey)));
    match &observed.reservation {
        Reservation::Free => vec![reserve()],
        Reservation::Abandoned { name, uid } => vec![Step::Release { name: name.clone(), uid: uid.clone() }, reserve()],
        Reservation::Unknown | Reservation::Held | Reservation::Taken(_) => Vec::new(),
    }
}

/// Returns the steps that release the workload's previous hotkeys.
pub(super) fn release(observed: &Observed) -> impl Iterator<Item = Step> {
    observed.outdated.iter().map(|held| Step::Release { name: held.name.clone(), uid: held.uid.clone() })
}
