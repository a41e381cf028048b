//! Computes a workload's status from the observed state and the outcome of the plan. Pure.
//!
//! Chain values change with every block. To limit writes, the status is written when something changes that users wait
//! for (see [`worth_writing`]), and otherwise once per epoch.

use crds::v1alpha1::conditions::{self as c, reason};
use crds::v1alpha1::{
    GroupMemberStatus, NeuronStatus, PodStatus, ReservationHolder, SidecarStatus, WalletStatus, WorkloadStatus,
    neuron_status, problems,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::ResourceExt as _;
use sidecar_util::http::{GroupRole, SignerState, StatusBody};
use sidecar_util::{EpochConsensus, Metagraph, Neuron, Tao};

use crate::lifecycle::history::images_of;
use crate::model::conditions::{Verdict, conditions};
use crate::model::workload::{Kind, Workload};
use crate::probes::sidecars::PollResult;
use crate::workload::apply::Outcome;
use crate::workload::blocked::{BlockedReason, blocked_reason};
use crate::workload::observe::{Observed, Reservation, hotkey, neuron, proves_hotkey};
use crate::workload::unsupported;

mod axon;
pub(crate) mod checkpoint;
mod crashes;
pub(crate) mod holds;
pub(crate) mod losses;
mod ready;
mod replicas;
pub(crate) mod serving;
mod unregistered;
mod updates;
pub(crate) mod wallet;
pub(crate) mod week;
pub(crate) mod weights;

/// Computes the status of a workload.
///
/// 1. Evaluates the conditions.
/// 2. Fills in the other fields from the chain, the sidecar, the pod and the outcome of the plan.
/// 3. Updates the history of the last week, which depends on those fields.
/// 4. Lists the problems that the finished status shows, most urgent first.
pub(crate) fn workload_status(
    workload: &Workload,
    observed: &Observed,
    outcome: &Outcome,
    now: Timestamp,
) -> WorkloadStatus {
    let neuron = neuron(workload, observed);
    let wallet = wallet::status(workload, observed, now);
    let verdicts = verdicts(workload, observed, outcome, neuron, wallet.as_ref(), now);
    let up_to_date = verdicts.iter().find(|(type_, _)| *type_ == c::UP_TO_DATE).map(|(_, verdict)| verdict.clone());

    let lifecycle = &outcome.lifecycle;
    let mut status = WorkloadStatus {
        observed_generation: workload.generation,
        phase: lifecycle.phase,
        revision: lifecycle.revision,
        history: lifecycle.history.clone(),
        crashes: crashes::status(&workload.status.crashes, observed.pod.as_ref(), lifecycle.revision, now),
        problems: Vec::new(),
        holds: holds::status(workload, observed, now),
        conditions: conditions(&workload.status.conditions, verdicts, workload.generation, now),
        hotkey: hotkey(workload, observed).map(|hotkey| hotkey.to_string()),
        netuid: observed.network.as_ref().map(|network| network.spec.netuid),
        neuron: current_neuron_status(workload, observed, outcome, neuron, now),
        lost_commits: weights::lost_commits(workload, observed, neuron),
        requests: serving::requests(workload, observed, now),
        updates: updates::status(workload, outcome),
        watchdog: lifecycle.watchdog.clone(),
        sidecar: match &observed.sidecar {
            PollResult::NotPolled => workload.status.sidecar.clone(),
            answer => answer.body().map(sidecar_status),
        },
        unsupported_sidecars: unsupported::images(workload, observed),
        group: match &observed.sidecar {
            PollResult::NotPolled => workload.status.group.clone(),
            answer => answer.body().and_then(|sidecar| group_status(sidecar, observed)),
        },
        pod: observed.pod.as_ref().map(|pod| pod_status(pod, up_to_date)),
        replicas: replicas::replicas(observed),
        checkpoint: checkpoint::status(workload, observed, now),
        outdated_start: checkpoint::outdated_start(workload, observed),
        wallet,
        week: None,
    };

    status.week = week::status(workload, observed, &status, now);
    status.problems = problems::rank(&status, workload.key.kind == Kind::Validator, now);
    status
}

/// Computes `status.neuron`, or returns `None` if the hotkey is not registered.
fn current_neuron_status(
    workload: &Workload,
    observed: &Observed,
    outcome: &Outcome,
    neuron: Option<&Neuron>,
    now: Timestamp,
) -> Option<NeuronStatus> {
    let Some(metagraph) = &observed.chain.metagraph else {
        // Without a metagraph, keep the last known values, unless the chain's data is known to be unreadable.
        if observed.chain.is_unreadable() {
            return None;
        }
        return workload.status.neuron.clone();
    };
    let status = neuron_status(neuron?, metagraph);
    let status = weights::with_time(workload, status, now);
    Some(weights::with_due(status, metagraph, outcome.lifecycle.watchdog.as_ref()))
}

/// Computes `status.pod`. If the `UpToDate` condition is false, its reason becomes the field `pending`.
fn pod_status(pod: &Pod, up_to_date: Option<Verdict>) -> PodStatus {
    let pending = match up_to_date {
        Some(verdict) if verdict.status == "False" => Some(verdict.reason),
        _ => None,
    };
    PodStatus {
        name: pod.name_any(),
        phase: pod.status.as_ref().and_then(|status| status.phase.clone()),
        node: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
        image: images_of(pod).into_iter().next(),
        files: crate::resources::files::result(pod),
        pending,
    }
}

fn sidecar_status(sidecar: &StatusBody) -> SidecarStatus {
    SidecarStatus {
        version: sidecar.version.clone(),
        synced: sidecar.chain.synced,
        registry_size: u32::try_from(sidecar.registry.total).unwrap_or(u32::MAX),
        fee_unpaid: sidecar.submissions.as_ref().is_some_and(|submissions| submissions.fee_unpaid),
    }
}

fn group_status(sidecar: &StatusBody, observed: &Observed) -> Option<GroupMemberStatus> {
    let group = sidecar.group.as_ref()?;
    let of_network = observed.network.as_ref().and_then(|network| network.status.as_ref()?.group.as_ref());
    let is_used = of_network.is_some_and(|group| !group.is_unused());
    let own_weight = group.weights.iter().find(|weight| weight.hotkey == sidecar.hotkey);
    Some(GroupMemberStatus {
        role: role_name(group.role).into(),
        shared_role: is_used.then(|| role_name(group.role).into()),
        tier: own_weight.and_then(|weight| weight.tier.clone()),
        leader: group.leader.map(|leader| leader.to_string()),
        node_id: group.node_id.to_string(),
        term: group.term,
        applied_index: group.applied_index,
        restored_index: group.restored_index,
    })
}

fn role_name(role: GroupRole) -> &'static str {
    match role {
        GroupRole::Leader => "leader",
        GroupRole::Follower => "follower",
        GroupRole::Candidate => "candidate",
        GroupRole::Learner => "learner",
        GroupRole::None => "none",
    }
}

/// Evaluates all conditions, and returns each condition's type and verdict in the order of `status.conditions`.
///
/// 1. Evaluates the conditions about the spec, the chain, the group, the volumes, signing, the axon and the wallet.
/// 2. Puts back the previous verdict where the chain or the sidecar has not been asked yet.
/// 3. Adds `UpToDate` and `ImageCurrent`, which describe the outcome of the plan.
/// 4. Derives `Ready` from the others, and puts it first.
fn verdicts(
    workload: &Workload,
    observed: &Observed,
    outcome: &Outcome,
    neuron: Option<&Neuron>,
    wallet: Option<&WalletStatus>,
    now: Timestamp,
) -> Vec<(&'static str, Verdict)> {
    let blocked = blocked_reason(workload, observed);
    let mut verdicts = vec![
        (c::INVALID_SPEC, invalid_spec(blocked.as_ref())),
        (c::HOTKEY_RESERVED, hotkey_reserved(workload, blocked.as_ref(), observed)),
        (c::SUSPENDED, holds::suspended(workload)),
        (c::HELD, holds::held(workload, observed)),
        (c::CHAIN_SYNCED, chain_synced(observed)),
        (c::REGISTERED, registered(workload, observed, neuron)),
    ];

    if workload.key.kind == Kind::Validator {
        let consensus = observed.chain.metagraph.as_ref().map(|metagraph| metagraph.epoch_consensus);
        verdicts.push((c::STAKE_SUFFICIENT, stake_sufficient(observed, neuron)));
        verdicts.push((c::VALIDATOR_PERMIT, permit(neuron, consensus.unwrap_or_default())));
        verdicts.push((c::WEIGHTS_CURRENT, weights::weights_current(workload, observed, neuron)));
        verdicts.push((c::VOTER, voter(observed)));
        if let Some(verdict) = snapshots_written(observed) {
            verdicts.push((c::SNAPSHOTS_WRITTEN, verdict));
        }
    }

    verdicts.push((c::VOLUME_BOUND, volume_bound(observed)));
    verdicts.extend(replicas::verdicts(workload, observed));
    verdicts.push((c::SIGNING, wallet::signing(observed).unwrap_or_else(|| signer_verdict(observed))));
    verdicts.push((c::AXON_PUBLISHED, axon::published(workload, observed, neuron)));
    if let Some(verdict) = axon::exposed(workload, observed, neuron) {
        verdicts.push((c::AXON_EXPOSED, verdict));
    }
    if let Some(verdict) = serving::verdict(workload, observed) {
        verdicts.push((c::SERVING, verdict));
    }
    verdicts.extend(wallet::verdicts(workload, observed, wallet, now));
    if let Some(verdict) = funds_exposed(workload, observed) {
        verdicts.push((c::FUNDS_EXPOSED, verdict));
    }

    if let Some(verdict) = unsupported::verdict(workload, observed) {
        verdicts.push((c::SUPPORTED, verdict));
    }

    keep_what_is_not_known_yet(&mut verdicts, workload, observed);

    verdicts.push((c::UP_TO_DATE, up_to_date(observed, outcome, blocked.as_ref())));
    if let Some(verdict) = updates::verdict(workload, outcome) {
        verdicts.push((c::IMAGE_CURRENT, verdict));
    }

    let ready = match &outcome.waits_for_kube_node {
        Some((reason, message)) => Verdict::no(reason, message.clone()),
        None => ready::ready(&verdicts, workload, observed, now),
    };
    verdicts.insert(0, (c::READY, ready));
    verdicts
}

/// Replaces the verdicts that cannot be evaluated yet with those in the previous status. Right after the operator
/// starts, it has not read the chain or polled the sidecars.
fn keep_what_is_not_known_yet(verdicts: &mut [(&'static str, Verdict)], workload: &Workload, observed: &Observed) {
    const OF_CHAIN: [&str; 6] = [
        c::CHAIN_SYNCED,
        c::REGISTERED,
        c::STAKE_SUFFICIENT,
        c::VALIDATOR_PERMIT,
        c::WEIGHTS_CURRENT,
        c::AXON_PUBLISHED,
    ];
    const OF_SIDECAR: [&str; 6] =
        [c::SIGNING, c::VOTER, c::SNAPSHOTS_WRITTEN, c::STATE_COPIED, c::WALLET_HOOK, c::SERVING];

    for (type_, verdict) in verdicts {
        let needs_chain = OF_CHAIN.contains(type_);
        let needs_sidecar = OF_SIDECAR.contains(type_);
        let waits_for_chain = needs_chain && !observed.chain.attempted;
        let waits_for_sidecar = needs_sidecar && matches!(observed.sidecar, PollResult::NotPolled);
        if waits_for_chain || waits_for_sidecar {
            *verdict = match workload.status.condition(type_) {
                Some(previous) => Verdict::on_record(previous),
                None => Verdict::unknown("not checked yet"),
            };
        }
    }
}

fn invalid_spec(blocked: Option<&BlockedReason>) -> Verdict {
    match blocked {
        Some(BlockedReason::Invalid { reason, message }) => {
            Verdict { status: "True", reason: (*reason).into(), message: message.clone() }
        }
        _ => Verdict::no(reason::AS_EXPECTED, "the spec is valid"),
    }
}

fn hotkey_in_use(holder: &ReservationHolder) -> Verdict {
    let message = format!(
        "the hotkey is in use by {kind} {}/{}: use another hotkey, or delete that {kind} first",
        holder.namespace,
        holder.name,
        kind = holder.kind
    );
    Verdict::no(reason::HOTKEY_IN_USE, message)
}

/// Returns the `HotkeyReserved` condition: whether this workload is the one that may use the hotkey on the subnet.
fn hotkey_reserved(workload: &Workload, blocked: Option<&BlockedReason>, observed: &Observed) -> Verdict {
    // The running pod's hotkey stays reserved during a change to another hotkey.
    let is_held = observed.reservation == Reservation::Held || observed.old_hotkey.is_some();
    if is_held {
        if has_proved_hotkey(workload, observed) {
            return Verdict::yes("the hotkey is reserved for this resource");
        }
        return Verdict {
            reason: reason::HOTKEY_UNPROVED.into(),
            ..Verdict::yes(
                "the hotkey is reserved for this resource, but another Validator or Miner that holds the key can take \
                 over the reservation until the sidecar signs",
            )
        };
    }

    if let Reservation::Taken(holder) = &observed.reservation {
        return hotkey_in_use(holder);
    }
    if matches!(blocked, Some(BlockedReason::WaitingForChain)) {
        let message = "the hotkey cannot be reserved until the chain has been read: see the condition ChainSynced";
        return Verdict { status: "Unknown", reason: reason::WAITING_FOR_CHAIN.into(), message: message.into() };
    }
    Verdict::unknown("the hotkey is not reserved yet")
}

/// Returns whether the workload shows that it can sign with its hotkey, or has shown this before. The `HotkeyReserved`
/// condition remembers the answer, so that the workload keeps its hotkey while its pod or its remote signer is down.
fn has_proved_hotkey(workload: &Workload, observed: &Observed) -> bool {
    let has_proved_before =
        workload.status.condition(c::HOTKEY_RESERVED).is_some_and(|held| held.reason == reason::AS_EXPECTED);
    let is_same_hotkey = workload.recorded_hotkey() == hotkey(workload, observed);
    (has_proved_before && is_same_hotkey) || proves_hotkey(workload, observed)
}

/// Returns the `FundsExposed` condition, if it applies. The previous condition is kept until the sidecar has read the
/// balance, so that replacing the pod does not cause notifications.
fn funds_exposed(workload: &Workload, observed: &Observed) -> Option<Verdict> {
    if let Some(sidecar) = observed.sidecar.body()
        && let Some(limits) = &sidecar.limits
        && limits.hotkey_balance.is_some()
    {
        let warning = limits.funds_warning.clone()?;
        return Some(Verdict { reason: reason::FUNDS_EXPOSED.into(), ..Verdict::yes(warning) });
    }
    workload.status.condition(c::FUNDS_EXPOSED).map(Verdict::on_record)
}

fn chain_synced(observed: &Observed) -> Verdict {
    match (&observed.chain.problem, &observed.chain.metagraph) {
        (Some(problem), _) => Verdict::no(problem.reason, problem.message.clone()),
        (None, Some(_)) => Verdict::yes("the chain data is up to date"),
        (None, None) => Verdict::unknown("the chain has not been read yet"),
    }
}

fn registered(workload: &Workload, observed: &Observed, neuron: Option<&Neuron>) -> Verdict {
    if let Some(verdict) = unregistered::subnet_replaced(observed) {
        return verdict;
    }
    let Some(metagraph) = &observed.chain.metagraph else { return Verdict::unknown("the chain has not been read yet") };
    let netuid = metagraph.netuid;

    let Some(neuron) = neuron else {
        if let Some(verdict) = unregistered::hotkey_swapped(observed, hotkey(workload, observed)) {
            return verdict;
        }
        let hotkey = hotkey(workload, observed).map_or_else(|| "the hotkey".into(), |hotkey| hotkey.to_string());
        let message = format!("{hotkey} is not registered on subnet {netuid}: register the hotkey with its coldkey");
        return Verdict::no(reason::NOT_REGISTERED, message);
    };

    match &workload.spec.coldkey {
        Some(coldkey) if *coldkey != neuron.coldkey.to_string() => {
            let message = format!(
                "coldkey {} owns the hotkey, but spec.coldkey is {coldkey}: \
                 correct spec.coldkey, or use another hotkey",
                neuron.coldkey
            );
            Verdict::no(reason::COLDKEY_MISMATCH, message)
        }
        _ => Verdict::yes(format!("the hotkey has uid {} on subnet {netuid}", neuron.uid)),
    }
}

fn stake_sufficient(observed: &Observed, neuron: Option<&Neuron>) -> Verdict {
    let (Some(network), Some(neuron)) = (&observed.network, neuron) else {
        return Verdict::unknown("the hotkey is not registered, or the chain has not been read yet");
    };
    let minimum = network.spec.minimum_stake.0;
    if neuron.total_stake >= minimum {
        Verdict::yes(format!("the stake weight reaches the Network's minimum of {minimum} alpha"))
    } else {
        let message = format!(
            "stake weight is {} alpha, the Network's minimum is {minimum} alpha: \
             add stake to the hotkey, or lower spec.minimumStake of the Network",
            neuron.total_stake
        );
        Verdict::no(reason::BELOW_MINIMUM_STAKE, message)
    }
}

/// Returns the verdict for a validator that is not expected to have a permit or set weights. Under Null consensus, only
/// one validator does.
fn excused_by_null_consensus(neuron: &Neuron, consensus: EpochConsensus) -> Option<Verdict> {
    let message = "the subnet has Null consensus: only the validator with the most stake has a permit and sets weights";
    if consensus == EpochConsensus::Null && !neuron.validator_permit {
        return Some(Verdict::no(reason::NULL_CONSENSUS, message));
    }
    None
}

fn permit(neuron: Option<&Neuron>, consensus: EpochConsensus) -> Verdict {
    let Some(neuron) = neuron else {
        return Verdict::unknown("the hotkey is not registered, or the chain has not been read yet");
    };
    if neuron.validator_permit {
        return Verdict::yes("the hotkey has a validator permit");
    }
    excused_by_null_consensus(neuron, consensus)
        .unwrap_or_else(|| Verdict::no(reason::NO_VALIDATOR_PERMIT, problems::chain::NO_PERMIT))
}

/// Returns the `VolumeBound` condition, which covers the PVC of `spec.state` and the sidecar's PVC.
fn volume_bound(observed: &Observed) -> Verdict {
    let mut program_claim = observed.placement.active.program.as_ref().and_then(|volume| volume.claim.as_ref());
    // The running pod may lack the volume that `wallet` implies, so that PVC stays pending until the next pod.
    if observed.pod.as_ref().is_some_and(|pod| crate::resources::claim::mounted_by_program(pod).is_none()) {
        program_claim = None;
    }
    let sidecar_claim = observed.claim.as_ref();
    for claim in [program_claim, sidecar_claim].into_iter().flatten() {
        if claim.metadata.deletion_timestamp.is_some() {
            let message = format!(
                "the PersistentVolumeClaim {} is being deleted, and will be removed when the pod stops: \
                 copy its data now if you need it",
                claim.name_any()
            );
            return Verdict::no(reason::DELETING, message);
        }
    }

    let phase = match program_claim.and_then(claim_phase) {
        Some("Bound") | None => sidecar_claim.and_then(claim_phase),
        Some(unbound) => Some(unbound),
    };
    match phase {
        Some("Bound") => Verdict::yes("the volume is bound"),
        Some(phase) => Verdict::no(
            reason::VOLUME_PENDING,
            format!("the PersistentVolumeClaim is {phase}: `kubectl describe pvc` shows the reason"),
        ),
        None => Verdict::unknown("the PersistentVolumeClaim does not exist yet"),
    }
}

fn claim_phase(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.status.as_ref()?.phase.as_deref()
}

/// Returns the `Voter` condition: whether the validator votes in the Raft group of its Network.
fn voter(observed: &Observed) -> Verdict {
    let Some(sidecar) = observed.sidecar.body() else { return silent() };
    if let Some(group) = &sidecar.group
        && let Some(problem) = &group.problem
    {
        return Verdict::no(
            reason::GROUP_FAULT,
            format!("the validator works, but not as part of the group: {problem}"),
        );
    }

    // Quote the Network's message, which contains the command to recover the store.
    if let Some(network) = &observed.network
        && let Some(status) = &network.status
        && let Some(lost) = status
            .conditions
            .iter()
            .find(|condition| condition.type_ == c::LEADER_ELECTED && condition.reason == reason::QUORUM_LOST)
    {
        return Verdict::no(
            reason::GROUP_FAULT,
            format!("the validator works, but cannot write to the store: {}", lost.message),
        );
    }

    match sidecar.group.as_ref().map(|group| group.role) {
        Some(GroupRole::Leader | GroupRole::Follower | GroupRole::Candidate) => {
            Verdict::yes("the validator is a voter of the group")
        }
        Some(GroupRole::Learner) => Verdict::no(reason::LEARNER, "the validator is a learner of the group"),
        Some(GroupRole::None) | None => Verdict::no(
            reason::NOT_IN_GROUP,
            "the validator is not in the group yet: the leader adds the validator when its sidecar is reachable",
        ),
    }
}

/// Returns the `SnapshotsWritten` condition, or `None` if the Network has no snapshot schedule.
fn snapshots_written(observed: &Observed) -> Option<Verdict> {
    observed.network.as_ref()?.spec.store.snapshots.as_ref()?;
    let Some(sidecar) = observed.sidecar.body() else { return Some(silent()) };
    let snapshots = sidecar.snapshots.clone().unwrap_or_default();
    Some(match (snapshots.problem, snapshots.last_file) {
        (Some(problem), _) => Verdict::no(reason::SNAPSHOT_FAILED, problem),
        (None, Some(_)) => Verdict::yes("the last scheduled snapshot of the store succeeded"),
        (None, None) => {
            Verdict::unknown("there is no snapshot yet: the store has no keys, or the validator has just started")
        }
    })
}

/// Converts the signer state that the sidecar reports into the `Signing` condition. The transient states during startup
/// and shutdown become `Unknown`.
fn signer_verdict(observed: &Observed) -> Verdict {
    let Some(sidecar) = observed.sidecar.body() else { return silent() };
    let Some(signer) = &sidecar.signer else { return Verdict::unknown("the sidecar is starting") };
    let message = signer.detail.clone().unwrap_or_default();
    match signer.state {
        SignerState::Held if problems::SIGNER_WARNINGS.contains(&&*signer.reason) => {
            Verdict { reason: signer.reason.clone(), ..Verdict::yes(message) }
        }
        // In this state, the detail describes a signer policy that is not in force.
        SignerState::Held if !message.is_empty() => Verdict::yes(message),
        SignerState::Held => Verdict::yes("the sidecar holds the signing lease of the hotkey"),
        SignerState::Starting | SignerState::Released => {
            Verdict { reason: signer.reason.clone(), ..Verdict::unknown(message) }
        }
        SignerState::Waiting | SignerState::Unreachable | SignerState::MessagesOnly | SignerState::ForeignSigner => {
            Verdict::no(&signer.reason, message)
        }
    }
}

/// Returns the verdict of a condition that cannot be evaluated because the sidecar does not respond.
fn silent() -> Verdict {
    Verdict { reason: reason::SIDECAR_UNREACHABLE.into(), ..Verdict::unknown("the sidecar does not respond") }
}

/// Returns the `UpToDate` condition: whether the pod matches the spec and, if it does not, the first reason.
fn up_to_date(observed: &Observed, outcome: &Outcome, blocked: Option<&BlockedReason>) -> Verdict {
    match blocked {
        Some(BlockedReason::Paused) => {
            return Verdict {
                reason: reason::PAUSED.into(),
                ..Verdict::unknown("reconciliation is paused: set spec.paused to false to apply the spec")
            };
        }
        Some(BlockedReason::Invalid { reason, message }) => return Verdict::no(reason, message.clone()),
        Some(BlockedReason::Taken(holder)) => return hotkey_in_use(holder),
        Some(BlockedReason::Unregistered(change)) => {
            return Verdict::no(reason::AWAITING_REGISTRATION, change.explain());
        }
        Some(BlockedReason::WaitingForChain) => {
            return Verdict::unknown("the operator is waiting for the chain: see the condition ChainSynced");
        }
        Some(BlockedReason::HoldsUnreadable(message)) => return Verdict::no(reason::HOLDS_UNREADABLE, message.clone()),
        Some(BlockedReason::Suspended) | None => {}
    }

    if let Some(message) = &outcome.rejected {
        return Verdict::no(reason::REJECTED, message.clone());
    }
    if let Some(message) = &outcome.port_in_use {
        return Verdict::no(reason::PORT_IN_USE, message.clone());
    }

    let Some(pod) = &observed.pod else {
        if matches!(blocked, Some(BlockedReason::Suspended)) {
            let state = if observed.holds.forbid_pod() { "held" } else { "suspended" };
            return Verdict::yes(format!("the resource is {state} and has no pod"));
        }
        return match &outcome.behind {
            Some((reason::SOURCE_UNRESOLVED, message)) => Verdict::no(reason::SOURCE_UNRESOLVED, message.clone()),
            _ => Verdict::no(reason::POD_STARTING, "the pod is being created"),
        };
    };

    let was_just_deleted = outcome.messages.iter().any(crate::cluster::events::EventMessage::is_pod_deletion);
    if pod.metadata.deletion_timestamp.is_some() || was_just_deleted {
        return Verdict::no(reason::REPLACING, "the old pod is terminating");
    }
    match &outcome.behind {
        Some((reason, message)) => Verdict::no(reason, message.clone()),
        None => Verdict::yes("the pod matches the spec"),
    }
}

/// Returns the status of a workload that is being deleted. `Ready` is the only condition that changes.
pub(crate) fn deleting(workload: &Workload, progress: &str, now: Timestamp) -> WorkloadStatus {
    let before = &workload.status.conditions;
    let ready = Verdict::no(reason::DELETING, format!("the {} is being deleted: {progress}", workload.key.kind.name()));
    let mut all = conditions(before, [(c::READY, ready)], workload.generation, now);
    all.extend(before.iter().filter(|condition| condition.type_ != c::READY).cloned());
    let status = WorkloadStatus { conditions: all, ..workload.status.clone() };
    WorkloadStatus { problems: problems::rank(&status, workload.key.kind == Kind::Validator, now), ..status }
}

/// Returns whether the new status differs enough from the old one to be written.
pub(crate) fn worth_writing(old: &WorkloadStatus, new: &WorkloadStatus, tempo: Option<u16>) -> bool {
    if without_chain_drift(old) != without_chain_drift(new) || has_become_late(old, new) {
        return true;
    }

    // Values that drift are written once per epoch.
    let block = |status: &WorkloadStatus| status.neuron.as_ref().map_or(0, |neuron| neuron.block);
    let has_epoch_passed = block(new).abs_diff(block(old)) >= u64::from(tempo.unwrap_or(u16::MAX));
    has_epoch_passed && old != new
}

/// Returns whether the chain has passed the block at which weights were due since the old status was computed.
fn has_become_late(old: &WorkloadStatus, new: &WorkloadStatus) -> bool {
    let Some(old) = &old.neuron else { return false };
    let Some(new) = &new.neuron else { return false };
    old.weights_due_block.is_some_and(|due| old.block <= due && due < new.block)
}

/// Returns whether a new metagraph affects the workload's status enough to trigger a reconcile.
pub(crate) fn chain_changed(
    workload: &WorkloadStatus,
    neuron: Option<&Neuron>,
    metagraph: &Metagraph,
    minimum_stake: Tao,
) -> bool {
    if let Some(watchdog) = &workload.watchdog
        && let Some(deadline) = watchdog.deadline_block
        && metagraph.block >= deadline
    {
        return true;
    }

    if neuron.is_some() && week::has_new_epoch(workload.week.as_ref(), metagraph) {
        return true;
    }

    if let Some(neuron) = neuron
        && let Some(condition) = workload.condition(c::STAKE_SUFFICIENT)
    {
        let was_sufficient = condition.status == "True";
        let is_sufficient = neuron.total_stake >= minimum_stake;
        if is_sufficient != was_sufficient {
            return true;
        }
    }

    let after = WorkloadStatus { neuron: neuron.map(|neuron| neuron_status(neuron, metagraph)), ..workload.clone() };
    worth_writing(workload, &after, Some(metagraph.tempo))
}

/// Returns a copy of the status without the values that drift from block to block.
fn without_chain_drift(status: &WorkloadStatus) -> WorkloadStatus {
    let mut status = status.clone();
    if let Some(neuron) = &mut status.neuron {
        for mechanism in &mut neuron.mechanisms {
            mechanism.incentive = String::new();
            mechanism.weights_age_blocks = None;
        }
        // Changes to the remaining fields are written immediately: the uid, owner, permit, activity, axon, risk of
        // deregistration, and the block of the last weights.
        *neuron = NeuronStatus {
            uid: neuron.uid,
            coldkey: std::mem::take(&mut neuron.coldkey),
            registered_at_block: neuron.registered_at_block,
            validator_permit: neuron.validator_permit,
            active: neuron.active,
            last_weights_block: neuron.last_weights_block,
            weights_age_limit_blocks: neuron.weights_age_limit_blocks,
            activity_cutoff_blocks: neuron.activity_cutoff_blocks,
            mechanisms: std::mem::take(&mut neuron.mechanisms),
            axon: neuron.axon.take(),
            replaced_after_registrations: neuron
                .replaced_after_registrations
                .filter(|count| *count < problems::PRUNING_NEAR),
            ..NeuronStatus::default()
        };
    }
    if let Some(group) = &mut status.group {
        group.applied_index = 0;
    }
    status
}

#[cfg(test)]
mod tests;
