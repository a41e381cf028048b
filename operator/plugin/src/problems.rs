//! The problems that the resource of a node shows, with causes before their results.
//!
//! The condition `Ready` is not enough. It stays true until the chain ignores the weights, which takes hours, and then it names the
//! old weights instead of their cause.

use crds::v1alpha1::NeuronStatus;
use crds::v1alpha1::conditions::{self as c, reason};
use jiff::{SignedDuration, Timestamp};
use serde::Serialize;

use crate::node::Node;

/// Block time of the public chain.
pub(crate) const BLOCK_SECONDS: u64 = 12;
/// A pod can start for this time without counting as failed. Images of subnets have gigabytes.
const START: SignedDuration = SignedDuration::from_mins(15);

/// Reason of a sidecar that has found another signer of its hotkey.
pub(crate) const FOREIGN_SIGNER: &str = "ForeignSigner";
/// The operator has written no status.
pub(crate) const NO_STATUS: &str = "NoStatus";
/// The operator reads the chain, but the sidecar does not.
pub(crate) const SIDECAR_NOT_SYNCED: &str = "SidecarNotSynced";
/// The last submission failed, because the account cannot pay the fee.
pub(crate) const FEE_UNPAID: &str = "FeeUnpaid";
/// The weights are older than twice the usual time, or than half of the activity cutoff.
pub(crate) const WEIGHTS_LATE: &str = "WeightsLate";
/// The validators gave the miner no weight in the last epoch.
pub(crate) const NO_INCENTIVE: &str = "NoIncentive";

/// How urgent a node is, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Health {
    /// The node earns nothing, or soon will.
    Failing,
    /// The node works, but somebody should look at it.
    Warning,
    /// The owner has suspended the node.
    Suspended,
    Ok,
}

/// A problem of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Problem {
    /// A name in `CamelCase`, for programs.
    pub(crate) reason: String,
    pub(crate) message: String,
    #[serde(skip)]
    pub(crate) health: Health,
}

impl Problem {
    pub(crate) fn new(health: Health, reason: &str, message: impl Into<String>) -> Self {
        Self { reason: reason.into(), message: message.into(), health }
    }

    /// Whether this says only that weights are missing, and not why.
    pub(crate) fn is_symptom(&self) -> bool {
        [reason::WEIGHTS_STALE, reason::WEIGHTS_NEVER_SET, WEIGHTS_LATE].contains(&self.reason.as_str())
    }
}

/// Seconds since the last weights, and their age in blocks. The operator writes the age only once in an epoch.
pub(crate) fn weights_age(neuron: &NeuronStatus, now: Timestamp) -> Option<(u64, u64)> {
    let seconds = u64::try_from(now.as_second() - neuron.last_weights_time.as_ref()?.0.as_second()).unwrap_or(0);
    Some((seconds, neuron.weights_age_blocks?.max(seconds / BLOCK_SECONDS)))
}

/// All problems of a node. The first one is the one to fix.
pub(crate) fn of(node: &Node, now: Timestamp) -> Vec<Problem> {
    use Health::{Failing, Suspended, Warning};

    let with_status = |type_: &str, status: &str, health: Health| {
        let condition = node.condition(type_).filter(|condition| condition.status == status)?;
        Some(Problem::new(health, &condition.reason, &condition.message))
    };
    let unmet = |type_: &str, health: Health| with_status(type_, "False", health);
    let only = |type_: &str, health: Health, reasons: &[&str]| {
        unmet(type_, health).filter(|problem| reasons.contains(&problem.reason.as_str()))
    };
    if node.condition(c::READY).is_none() {
        return vec![Problem::new(Failing, NO_STATUS, "the operator has not seen this resource: check that it runs")];
    }
    if let Some(suspended) = with_status(c::SUSPENDED, "True", Suspended) {
        return vec![suspended];
    }

    let sidecar = node.status.sidecar.as_ref();
    let not_synced = "the sidecar has no recent block: check the connection from the pod to the chain endpoint";
    let fee_unpaid = "the last submission failed, because its fee cannot be paid: transfer TAO to the paying account";
    let chain_of_new_node = only(c::READY, Failing, &[reason::WAITING_FOR_CHAIN]).and(unmet(c::CHAIN_SYNCED, Failing));
    let ready = chain_of_new_node.or(unmet(c::READY, Failing));
    let is_about_weights = |problem: &Problem| problem.is_symptom() || problem.reason == reason::COMMIT_LOST;
    let is_new = node.condition(c::READY).is_some_and(|ready| now.duration_since(ready.last_transition_time.0) < START);
    let is_passing =
        |problem: &Problem| is_new && [reason::POD_STARTING, reason::REPLACING].contains(&&*problem.reason);
    let candidates = [
        ready.clone().filter(|ready| !is_about_weights(ready) && !is_passing(ready)),
        sidecar.filter(|sidecar| !sidecar.synced).map(|_| Problem::new(Failing, SIDECAR_NOT_SYNCED, not_synced)),
        ready.filter(is_passing).map(|ready| Problem { health: Warning, ..ready }),
        // A new sidecar waits for its Lease, so only `Ready` knows when the other reasons have lasted too long.
        only(c::SIGNING, Failing, &[FOREIGN_SIGNER]),
        unmet(c::WALLET_HOOK, Failing),
        sidecar.filter(|sidecar| sidecar.fee_unpaid).map(|_| Problem::new(Failing, FEE_UNPAID, fee_unpaid)),
        only(c::WEIGHTS_CURRENT, Failing, &[reason::COMMIT_LOST, reason::RUNTIME_UNSUPPORTED]),
        unmet(c::SIGNING, Warning),
        // `Signing` shows whether the second signer is still there.
        unmet(c::WALLET_REQUESTS, Warning).filter(|refusal| !refusal.message.starts_with(FOREIGN_SIGNER)),
        only(c::WEIGHTS_CURRENT, Failing, &[reason::WEIGHTS_STALE]),
        only(c::WEIGHTS_CURRENT, Warning, &[reason::WEIGHTS_NEVER_SET]),
        late_weights(node, now),
        only(c::AXON_PUBLISHED, Warning, &[reason::AXON_NOT_PUBLISHED]),
        no_incentive(node),
        with_status(c::INVALID_SPEC, "True", Warning),
        only(c::UP_TO_DATE, Warning, &[reason::ROLLED_BACK, reason::HELD_BACK, reason::REJECTED]),
        unmet(c::IMAGE_CURRENT, Warning)
            .filter(|problem| ![reason::UPDATE_PENDING, reason::UPDATING].contains(&problem.reason.as_str())),
        unmet(c::STANDBYS_READY, Warning),
        unmet(c::STATE_COPIED, Warning),
        with_status(c::DATA_LEFT_BEHIND, "True", Warning),
        only(c::VOTER, Warning, &[reason::GROUP_FAULT]),
        unmet(c::SNAPSHOTS_WRITTEN, Warning),
    ];
    let mut problems: Vec<Problem> = Vec::new();
    for problem in candidates.into_iter().flatten() {
        if problems.iter().all(|earlier| earlier.reason != problem.reason) {
            problems.push(problem);
        }
    }
    problems
}

/// The health of a node with these problems.
pub(crate) fn health(problems: &[Problem]) -> Health {
    problems.iter().map(|problem| problem.health).min().unwrap_or(Health::Ok)
}

/// The same limits as the alerts `MyceliumWeightsLate` and `MyceliumWeightsOld`.
fn late_weights(node: &Node, now: Timestamp) -> Option<Problem> {
    node.condition(c::WEIGHTS_CURRENT).filter(|current| current.status == "True")?;
    let neuron = node.status.neuron.as_ref()?;
    let (_, age) = weights_age(neuron, now)?;
    let usual = node.status.watchdog.as_ref().and_then(|watchdog| watchdog.interval_blocks);
    let (health, limit) = match (neuron.activity_cutoff_blocks, usual) {
        (Some(cutoff), _) if age > cutoff => (Health::Failing, format!("the activity cutoff of {cutoff}")),
        (Some(cutoff), _) if age > cutoff / 2 => (Health::Warning, format!("half of the activity cutoff of {cutoff}")),
        (_, Some(usual)) if age > usual.saturating_mul(2) => (Health::Warning, format!("twice the usual {usual}")),
        _ => return None,
    };
    Some(Problem::new(health, WEIGHTS_LATE, format!("the last weights are {age} blocks old, more than {limit}")))
}

fn no_incentive(node: &Node) -> Option<Problem> {
    let neuron = node.status.neuron.as_ref().filter(|_| !node.is_validator())?;
    let is_zero = |amount: &String| amount.chars().all(|digit| matches!(digit, '0' | '.'));
    let message = "the validators gave this miner no weight in the last epoch: check that their requests reach it";
    is_zero(&neuron.emission).then(|| Problem::new(Health::Warning, NO_INCENTIVE, message))
}

#[cfg(test)]
pub(crate) mod tests;
