//! Plans the objects that a workload's pods depend on. Pure.

use crds::v1alpha1::Network;
use sidecar_util::{Hotkey, NetUid};

use crate::model::genesis::genesis;
use crate::model::replicas::Replica;
use crate::model::workload::Workload;
use crate::resources::ports::SidecarPorts;
use crate::resources::settings::ObservedSettings;
use crate::resources::{
    claim, lease, reservation, role, role_binding, service, service_account, settings, source, variables,
};
use crate::workload::axon_address;
use crate::workload::observe::{Observed, Reservation};
use crate::workload::signing_lease::SigningLeases;
use crate::workload::step::Step;

/// Returns the steps for all objects that a valid spec requires, apart from pods.
pub(super) fn of_spec(
    workload: &Workload,
    observed: &Observed,
    network: &Network,
    hotkey: &Hotkey,
    leases: &SigningLeases<'_>,
) -> Vec<Step> {
    let mut steps = vec![Step::ServiceAccount(Box::new(service_account::service_account(workload)))];
    let access = leases.current();
    steps.extend(access.map(|access| Step::Role(Box::new(role::role(workload, access)))));
    let last_good = observed.history.working.iter().map(|working| &*working.pod);
    steps.push(Step::RoleBinding(Box::new(role_binding::role_binding(workload, observed.pod.iter().chain(last_good)))));
    if let Some(access) = access.filter(|access| access.may_hold) {
        steps.push(Step::Lease(Box::new(lease::lease(workload, access.name, hotkey))));
    }
    // The running pod can have different ports from the spec.
    let ports = observed.pod.as_ref().map_or_else(|| SidecarPorts::of_spec(&workload.spec), SidecarPorts::of_pod);
    steps.extend(service::sidecar_service(workload, ports).map(|service| Step::Service(Box::new(service))));
    match service::axon_service(workload, observed.pod.as_ref()) {
        Some(axon) => steps.push(Step::Service(Box::new(axon))),
        None if observed.axon_service.is_some() => {
            steps.push(Step::DeleteService(service::axon_service_name(&workload.key)));
        }
        None => {}
    }
    steps.extend(claims(workload, observed, network, hotkey, &observed.placement.active));
    steps.extend(of_standbys(workload, observed, network, hotkey));
    let of_program = variables::config_maps(workload, network).into_iter().chain(source::config_map(workload));
    steps.extend(of_program.map(|map| Step::Variables(Box::new(map))));
    let settings = settings::config_map(workload, observed_settings(workload, observed));
    // Empty an existing ConfigMap, so that settings that were removed from the spec stop applying.
    let settings = settings.or_else(|| observed.has_settings.then(|| settings::empty(workload)));
    steps.extend(settings.map(|settings| Step::Settings(Box::new(settings))));
    steps.extend(release(observed));
    steps
}

pub(super) fn observed_settings(workload: &Workload, observed: &Observed) -> ObservedSettings {
    ObservedSettings {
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

/// Returns the steps for the objects that the last working pod needs in order to be recreated while the spec is
/// invalid.
pub(super) fn of_working_pod(
    workload: &Workload,
    observed: &Observed,
    network: &Network,
    leases: &SigningLeases<'_>,
) -> Vec<Step> {
    let (active, access) = (&observed.placement.active, leases.next());
    let mut steps = vec![Step::Role(Box::new(role::role(workload, access)))];
    let Some(hotkey) = workload.recorded_hotkey() else { return steps };
    if active.volumes().any(|volume| volume.claim.is_none()) {
        steps.extend(claims(workload, observed, network, &hotkey, active));
    }
    if access.may_hold {
        steps.push(Step::Lease(Box::new(lease::lease(workload, access.name, &hotkey))));
    }
    steps
}

/// Returns the steps for the standbys' PVCs and for each replica's Service. Empty if there are no standbys.
fn of_standbys(workload: &Workload, observed: &Observed, network: &Network, hotkey: &Hotkey) -> Vec<Step> {
    let placement = &observed.placement;
    let mut steps = Vec::new();
    for replica in placement.replicas().filter(|_| !placement.standbys.is_empty()) {
        let pod = replica.standby.as_ref().or(observed.pod.as_ref());
        let ports = pod.map_or_else(|| SidecarPorts::of_spec(&workload.spec), SidecarPorts::of_pod);
        steps.push(Step::Service(Box::new(service::replica_service(workload, replica.number, ports))));
    }
    steps.extend(placement.standbys.iter().flat_map(|replica| claims(workload, observed, network, hotkey, replica)));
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
    let name = format!("{}{}", observed.claim_name, replica.sidecar.suffix);
    let of_sidecar = claim::claim(workload, network, replica.sidecar.claim.as_ref(), &name, hotkey);
    let of_sidecar = observed.old_hotkey.is_none().then_some(of_sidecar);
    let claims = of_sidecar.into_iter().chain(claim::program_claim(workload, replica.program.as_ref()));
    claims.map(|claim| Step::Claim(Box::new(claim))).collect()
}

/// Returns the steps that reserve the hotkey on the subnet, if the reservation is free or abandoned.
pub(super) fn reserve(workload: &Workload, observed: &Observed) -> Vec<Step> {
    let Some(network) = observed.network.as_deref() else { return Vec::new() };
    let (Some(genesis), Some(Ok(hotkey))) = (genesis(network), &observed.hotkey) else { return Vec::new() };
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
