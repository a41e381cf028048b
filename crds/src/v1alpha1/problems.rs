//! Ranks a workload's problems, listing causes before their effects.
//!
//! The `Ready` condition is not enough for this. It stays true until the chain ignores the weights, which takes hours,
//! and then reports the stale weights instead of their cause. The operator writes the result of [`rank`] to
//! `status.problems`. The plugin calls that function itself only if no operator of this release is updating the status.

pub mod chain;
mod miner;
mod week;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::conditions::{self as c, reason};
use super::hold::{HoldReason, HoldStatus};
use super::week::FallCause;
use super::{NeuronStatus, Outcome, Phase, WorkloadStatus};

/// Block time on mainnet.
pub const BLOCK_SECONDS: u64 = 12;
/// How long a pod may take to start before it counts as failed. Subnet images are gigabytes in size.
pub const START: SignedDuration = SignedDuration::from_mins(15);
/// How long a restore may hold a workload before it counts as interrupted.
const RESTORE_MAX: SignedDuration = SignedDuration::from_mins(15);

/// The sidecar has paused or stopped, because another process signs with its hotkey.
pub const FOREIGN_SIGNER: &str = "ForeignSigner";
/// The reasons with which a sidecar that is signing reports a problem.
pub const SIGNER_WARNINGS: [&str; 3] =
    [reason::PREVIOUS_POD_ACTIVE, reason::JOURNAL_IN_MEMORY, reason::FOREIGN_SIGNER_SEEN];
/// The operator has written no status.
pub const NO_STATUS: &str = "NoStatus";
/// The operator reads the chain, but the sidecar does not.
pub const SIDECAR_NOT_SYNCED: &str = "SidecarNotSynced";
/// The last submission failed, because the account cannot pay the fee.
pub const FEE_UNPAID: &str = "FeeUnpaid";
/// The hotkey's last weights were set before this workload started.
pub const NO_OWN_WEIGHTS: &str = "NoOwnWeights";
/// The chain has passed `neuron.weightsDueBlock`.
pub const WEIGHTS_LATE: &str = "WeightsLate";
/// The pod has set weights, but is not ready.
pub const PROBE_FAILING: &str = "ProbeFailing";
/// The validators gave the miner no weight in the last epoch.
pub const NO_INCENTIVE: &str = "NoIncentive";

/// The vtrust has been well below that of the other validators for [`LOW_EPOCHS`].
pub const VTRUST_LOW: &str = "VtrustLow";
/// The earnings have been far below the usual ones for [`LOW_EPOCHS`].
pub const EARNINGS_FELL: &str = "EarningsFell";
/// Number of consecutive bad epochs that counts as a problem. Fewer are treated as noise.
pub const LOW_EPOCHS: u32 = 3;
/// A subnet that burns this fraction of miner emissions pays practically nothing to miners.
pub const FULL_BURN: f64 = 0.99;
/// The disk of the sidecar's volume will soon be full.
pub const DISK_FILLING: &str = "DiskFilling";

/// The miner answers no verified requests, far fewer than before, or none from the validators with most of the stake.
pub const REQUESTS_LOST: &str = "RequestsLost";
/// The miner is not known to receive any requests, and the operator cannot connect to its on-chain address.
pub const AXON_UNREACHABLE: &str = "AxonUnreachable";
/// The axon gate has recently refused a request for its size.
pub const REQUESTS_TOO_LARGE: &str = "RequestsTooLarge";
/// Fewer than [`PRUNING_NEAR`] other neurons would be deregistered before this neuron.
pub const CLOSE_TO_PRUNING: &str = "CloseToPruning";
/// The alert `MyceliumCloseToPruning` has the same limit.
pub const PRUNING_NEAR: u32 = 5;

/// How urgent a node is, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Health {
    /// The node earns nothing, or soon will.
    Failing,
    /// The node works, but somebody should look at it.
    Warning,
    /// The owner has suspended the node, or a backup, restore or migration holds it.
    Suspended,
    /// The node works.
    Ok,
}

/// A problem affecting a validator or miner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// Machine-readable identifier in `CamelCase`.
    pub reason: String,
    /// Human-readable description of the cause and how to fix it.
    pub message: String,
    /// Severity: `failing`, `warning` or `suspended`.
    pub health: Health,
    /// Machine-readable detail that distinguishes different causes of the same reason.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<String>,
}

impl Problem {
    /// A problem with a reason and a message.
    pub fn new(health: Health, reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.into(), message: message.into(), health, cause: None }
    }

    fn with_cause(self, cause: &str) -> Self {
        Self { cause: Some(cause.into()), ..self }
    }

    /// Returns the text that follows the workload's name in `why` and in notifications.
    pub fn sentence(&self, health: Health) -> String {
        let state = match health {
            Health::Failing => "is failing",
            Health::Suspended => "is stopped",
            Health::Warning | Health::Ok => "needs attention",
        };
        format!("{state} ({}): {}", self.reason, self.message)
    }

    /// Returns whether this drop in earnings affects all peers, so that the owner has nothing to fix.
    pub fn is_shared_loss(&self) -> bool {
        self.has_cause(FallCause::Burn) || self.has_cause(FallCause::SubnetEmission)
    }

    /// Returns whether this problem is a drop in earnings with the given cause.
    pub fn has_cause(&self, cause: FallCause) -> bool {
        self.cause.as_deref() == Some(cause.name())
    }

    /// Returns whether this problem only reports missing weights, without their cause.
    pub fn is_symptom(&self) -> bool {
        [reason::WEIGHTS_STALE, reason::WEIGHTS_NEVER_SET, WEIGHTS_LATE, NO_OWN_WEIGHTS].contains(&self.reason.as_str())
    }
}

/// Returns the age of the last weights in seconds and in blocks. The operator updates the age in the status only once
/// per epoch, so the elapsed time is also taken into account.
pub fn weights_age(neuron: &NeuronStatus, now: Timestamp) -> Option<(u64, u64)> {
    let seconds = u64::try_from(now.as_second() - neuron.last_weights_time.as_ref()?.0.as_second()).unwrap_or(0);
    Some((seconds, neuron.weights_age_blocks?.max(seconds / BLOCK_SECONDS)))
}

impl WorkloadStatus {
    /// Returns the condition with the given type.
    pub fn condition(&self, type_: &str) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.type_ == type_)
    }

    /// Estimates when the chain reaches a block, from the age of the last weights.
    pub fn time_of_block(&self, block: u64, now: Timestamp) -> Option<Timestamp> {
        let neuron = self.neuron.as_ref()?;
        let current = match weights_age(neuron, now) {
            Some((_, age)) => neuron.last_weights_block + age,
            None => neuron.block,
        };
        let seconds = block.saturating_sub(current).saturating_mul(BLOCK_SECONDS);
        now.checked_add(std::time::Duration::from_secs(seconds)).ok()
    }
}

/// The reasons for which a change will not reach the pod soon.
const CHANGE_IS_STUCK: [&str; 8] = [
    reason::HOLDS_UNREADABLE,
    reason::ROLLED_BACK,
    reason::HELD_BACK,
    reason::REJECTED,
    reason::PORT_IN_USE,
    reason::DOWNLOAD_FAILED,
    reason::SOURCE_UNRESOLVED,
    reason::AWAITING_REGISTRATION,
];

/// Returns all problems of a workload, starting with the one to fix first.
pub fn rank(workload: &WorkloadStatus, is_validator: bool, now: Timestamp) -> Vec<Problem> {
    use Health::{Failing, Suspended, Warning};

    let with_status = |type_: &str, status: &str, health: Health| {
        let condition = workload.condition(type_).filter(|condition| condition.status == status)?;
        Some(Problem::new(health, &condition.reason, &condition.message))
    };
    let unmet = |type_: &str, health: Health| with_status(type_, "False", health);
    let only = |type_: &str, health: Health, reasons: &[&str]| {
        unmet(type_, health).filter(|problem| reasons.contains(&problem.reason.as_str()))
    };
    if workload.condition(c::READY).is_none() {
        return vec![Problem::new(
            Failing,
            NO_STATUS,
            "the operator has not seen this resource: check that the operator is running",
        )];
    }
    let mut stopped = held(workload, now);
    stopped.extend(with_status(c::SUSPENDED, "True", Suspended));
    if !stopped.is_empty() {
        return stopped;
    }

    let sidecar = workload.sidecar.as_ref();
    let not_synced =
        "the sidecar has not received a recent block: check the connection from the pod to the chain endpoint";
    let fee_unpaid =
        "the last submission failed, because the fee could not be paid: transfer TAO to the paying account";
    let chain_of_new_workload =
        only(c::READY, Failing, &[reason::WAITING_FOR_CHAIN]).and(unmet(c::CHAIN_SYNCED, Failing));
    let probe = failing_probe(workload).or(only(c::READY, Warning, &[reason::SIDE_CONTAINER_FAILING]));
    let ready = if probe.is_some() { None } else { chain_of_new_workload.or(unmet(c::READY, Failing)) };
    let is_about_weights = |problem: &Problem| problem.is_symptom() || problem.reason == reason::COMMIT_LOST;
    let is_new =
        workload.condition(c::READY).is_some_and(|ready| now.duration_since(ready.last_transition_time.0) < START);
    let is_passing = |problem: &Problem| {
        problem.reason == reason::INSTALLING
            || (is_new && [reason::POD_STARTING, reason::REPLACING].contains(&&*problem.reason))
    };
    let of_pod = [reason::POD_FAILING, reason::POD_STARTING, reason::REPLACING, reason::INSTALLING];
    let unreadable = only(c::CHAIN_SYNCED, Warning, &[reason::METAGRAPH_UNREADABLE]);
    let is_cut_off = sidecar.is_some_and(|sidecar| !sidecar.synced) && unreadable.is_none();
    let signer_warning =
        with_status(c::SIGNING, "True", Warning).filter(|problem| SIGNER_WARNINGS.contains(&&*problem.reason));
    let candidates = [
        ready.clone().filter(|ready| !is_about_weights(ready) && !of_pod.contains(&&*ready.reason)),
        rollback(workload),
        ready.clone().filter(|ready| !is_about_weights(ready) && !is_passing(ready)),
        is_cut_off.then(|| Problem::new(Failing, SIDECAR_NOT_SYNCED, not_synced)),
        ready.filter(is_passing).map(|ready| Problem { health: Warning, ..ready }),
        // A new sidecar waits for its Lease, so only `Ready` knows when the other reasons have lasted too long.
        only(c::SIGNING, Failing, &[FOREIGN_SIGNER]),
        unmet(c::WALLET_HOOK, Failing),
        sidecar.filter(|sidecar| sidecar.fee_unpaid).map(|_| Problem::new(Failing, FEE_UNPAID, fee_unpaid)),
        only(c::WEIGHTS_CURRENT, Failing, &[reason::COMMIT_LOST, reason::RUNTIME_UNSUPPORTED]),
        unmet(c::SIGNING, Warning),
        signer_warning.clone().filter(|problem| problem.reason != reason::FOREIGN_SIGNER_SEEN),
        // `Signing` shows whether the second signer is still there.
        unmet(c::WALLET_REQUESTS, Warning).filter(|refusal| !refusal.message.starts_with(FOREIGN_SIGNER)),
        unreadable,
        only(c::WEIGHTS_CURRENT, Failing, &[reason::WEIGHTS_STALE]),
        only(c::WEIGHTS_CURRENT, Warning, &[reason::WEIGHTS_NEVER_SET]),
        late_weights(workload, now),
        no_own_weights(workload),
        probe,
        only(c::AXON_PUBLISHED, Warning, &[reason::AXON_NOT_PUBLISHED]).filter(|_| miner::needs_axon(workload)),
        only(c::AXON_EXPOSED, Warning, &[reason::PORT_CLOSED]),
        miner::too_large(workload, now),
        miner::lost_requests(workload),
        miner::unserved_stake(workload),
        miner::unreachable(workload, now),
        if is_validator { None } else { miner::no_incentive(workload, now) },
        close_to_pruning(workload),
        // A second signer that may be long gone must not hide why the weights are missing now.
        signer_warning,
        with_status(c::INVALID_SPEC, "True", Warning),
        only(c::UP_TO_DATE, Warning, &CHANGE_IS_STUCK),
        unmet(c::IMAGE_CURRENT, Warning)
            .filter(|problem| ![reason::UPDATE_PENDING, reason::UPDATING].contains(&problem.reason.as_str())),
        unmet(c::SUPPORTED, Warning),
        week::low_vtrust(workload),
        week::earnings_fell(workload, is_validator),
        week::disk_filling(workload),
        unmet(c::STANDBYS_READY, Warning),
        unmet(c::STATE_COPIED, Warning),
        with_status(c::DATA_LEFT_BEHIND, "True", Warning),
        only(c::VOTER, Warning, &[reason::GROUP_FAULT]),
        unmet(c::SNAPSHOTS_WRITTEN, Warning),
        with_status(c::FUNDS_EXPOSED, "True", Warning),
    ];
    let mut problems: Vec<Problem> = Vec::new();
    for problem in candidates.into_iter().flatten() {
        if [reason::ROLLED_BACK, reason::UPDATE_FAILED].contains(&&*problem.reason) && is_only_undone(workload) {
            continue;
        }
        if problems.iter().all(|earlier| earlier.reason != problem.reason) {
            problems.push(problem);
        }
    }
    problems
}

/// Returns whether the pod only lacks changes that the user has undone, which needs no attention.
pub fn is_only_undone(workload: &WorkloadStatus) -> bool {
    let mut barred = workload.history.iter().filter(|entry| entry.result.is_barred()).peekable();
    barred.peek().is_some() && barred.all(|entry| entry.result == Outcome::Final)
}

/// Returns when a hold starts to count as a failure. Only a restore's does, because it stays after an interruption
/// that nobody may have noticed.
pub fn hold_fails_at(hold: &HoldStatus) -> Option<Timestamp> {
    match hold.reason {
        HoldReason::Restoring | HoldReason::RestoringStore => hold.since.0.checked_add(RESTORE_MAX).ok(),
        _ => None,
    }
}

/// Reports a workload's holds, followed by what keeps its placeholder pod from being created or scheduled.
fn held(workload: &WorkloadStatus, now: Timestamp) -> Vec<Problem> {
    let Some(held) = workload.condition(c::HELD).filter(|held| held.status == "True") else { return Vec::new() };
    let has_failed = workload.holds.iter().filter_map(hold_fails_at).any(|time| time <= now);
    let health = if has_failed { Health::Failing } else { Health::Suspended };
    let mut problems = vec![Problem::new(health, &held.reason, &held.message)];

    let is_suspended = workload.condition(c::SUSPENDED).is_some_and(|suspended| suspended.status == "True");
    let needs_placeholder = !is_suspended && workload.holds.iter().all(|hold| hold.reason.has_placeholder());
    if let Some(ready) = workload.condition(c::READY)
        && needs_placeholder
        && ready.reason != held.reason
    {
        problems.push(Problem::new(Health::Failing, &ready.reason, &ready.message));
    }
    problems
}

/// Returns the overall health of a workload with these problems.
pub fn health(problems: &[Problem]) -> Health {
    problems.iter().map(|problem| problem.health).min().unwrap_or(Health::Ok)
}

/// Reports a workload that has not worked since a rollback. The faults of its pod are only symptoms.
pub fn rollback(workload: &WorkloadStatus) -> Option<Problem> {
    let (health, reasons) = match workload.phase? {
        Phase::Kept => (Health::Failing, &[reason::ROLLBACK_FAILED][..]),
        Phase::RollbackOnTrial => (Health::Warning, &[reason::ROLLED_BACK, reason::UPDATE_FAILED][..]),
        _ => return None,
    };
    let condition = workload.conditions.iter().find(|condition| reasons.contains(&&*condition.reason))?;
    Some(Problem::new(health, &condition.reason, &condition.message))
}

/// Reports overdue weights. The message omits their age, so that it does not change with every block.
fn late_weights(workload: &WorkloadStatus, now: Timestamp) -> Option<Problem> {
    workload.condition(c::WEIGHTS_CURRENT).filter(|current| current.status == "True")?;
    let neuron = workload.neuron.as_ref()?;
    let (_, age) = weights_age(neuron, now)?;
    let mut problem = late_at_age(neuron, age)?;
    if workload.phase == Some(Phase::OnTrial) {
        problem.message += ": the new pod keeps running until its trial ends. Unless it is still warming up, run `kubectl mycelium undo`";
    }
    Some(problem)
}

fn late_at_age(neuron: &NeuronStatus, age: u64) -> Option<Problem> {
    let (last, cutoff) = (neuron.last_weights_block, neuron.activity_cutoff_blocks?);
    let due = neuron.weights_due_block.unwrap_or(last + neuron.weights_age_limit_blocks?);
    // The chain only compares the age with the cutoff at the end of an epoch, so weights above a short cutoff can be on time.
    if last + age <= due {
        return None;
    }
    let (health, limit) = if age > cutoff {
        (Health::Failing, format!("are older than the activity cutoff of {cutoff} blocks"))
    } else {
        (Health::Warning, format!("the next ones were due at block {due}"))
    };
    let message = format!("the last weights are from block {last}, and {limit}");
    Some(Problem::new(health, WEIGHTS_LATE, message))
}

fn no_own_weights(workload: &WorkloadStatus) -> Option<Problem> {
    workload.condition(c::WEIGHTS_CURRENT).filter(|current| current.status == "True")?;
    let message = "the chain has not applied any weights from this validator yet, \
        and those set before it started do not count: if this takes longer than its warm-up plus a reveal, \
        check the validator's log";
    let has_own = workload.watchdog.as_ref().is_some_and(|watchdog| watchdog.applied_block.is_some());
    (!has_own).then(|| Problem::new(Health::Warning, NO_OWN_WEIGHTS, message))
}

/// Reports a pod that sets weights but is not ready. Kubernetes does not distinguish a starting pod from one whose
/// probe is failing, but new weights show that the pod has started.
fn failing_probe(workload: &WorkloadStatus) -> Option<Problem> {
    let ready = workload.condition(c::READY).filter(|ready| ready.reason == reason::POD_STARTING)?;
    let watchdog = workload.watchdog.as_ref()?;
    let last_weights = workload.neuron.as_ref()?.last_weights_time.as_ref()?;
    if watchdog.applied_block? <= watchdog.started_block? || last_weights.0 <= ready.last_transition_time.0 {
        return None;
    }
    let message =
        format!("the pod sets weights, but is not ready ({}): if this persists, check its probes", ready.message);
    Some(Problem::new(Health::Warning, PROBE_FAILING, message))
}

fn close_to_pruning(workload: &WorkloadStatus) -> Option<Problem> {
    let message = match workload.neuron.as_ref()?.replaced_after_registrations? {
        0 => "the next registration on the subnet will deregister this hotkey".into(),
        count @ ..PRUNING_NEAR => format!("{} more registrations on the subnet will deregister this hotkey", count + 1),
        _ => return None,
    };
    let message = format!("{message}: only higher emissions can prevent that, so be ready to register again");
    Some(Problem::new(Health::Warning, CLOSE_TO_PRUNING, message))
}
