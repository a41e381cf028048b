//! Decides which nodes of a Network can be disrupted now. This module has no I/O.
//!
//! All planned disruptions need a decision: edits, changes of the Network, new sidecar images, suspensions and
//! deletions. Validators restart one at a time, from the least to the most important, and the group keeps
//! its majority. Other nodes can delay a user's change of a single validator for [`Policy::max_delay`] at most. Miners that serve
//! wait for each other until they serve again. Crashes and evictions need no decision, but the other nodes wait until they are over.

use std::collections::BTreeMap;
use std::time::Duration;

use crds::v1alpha1::Network;
use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;
use sidecar_util::Tao;

use crate::model::revision::SharedRevision;
use crate::model::workload::{Kind, WorkloadKey};

/// The limits of [`decide`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    /// Part of the miners that may be down at the same time, in percent. One is always allowed.
    pub(crate) miners_at_once: usize,
    /// Number of miners that may be down at the same time, instead of `miners_at_once`.
    pub(crate) miners_max: Option<usize>,
    /// Whether [`DisruptionReason::Upgrade`] waits for the user.
    pub(crate) paused: bool,
    /// A validator must have been ready for this long before the next one follows.
    pub(crate) settle: Duration,
    /// A change that a user made to a node itself waits for other nodes for this long at most.
    pub(crate) max_delay: Duration,
    /// A validator that is down, or behind, delays the others for this long at most.
    pub(crate) stuck: Duration,
    /// The same for a miner that has served until its change. It may load large models.
    pub(crate) loading_max: Duration,
}

impl Policy {
    pub(crate) const DEFAULT: Self = Self {
        miners_at_once: 10,
        miners_max: None,
        paused: false,
        settle: Duration::from_secs(10),
        max_delay: Duration::from_mins(1),
        stuck: Duration::from_mins(5),
        // A trial gives it 15 minutes.
        loading_max: Duration::from_mins(20),
    };

    pub(crate) fn of(network: Option<&Network>) -> Self {
        let rollout = network.and_then(|network| network.spec.rollout.clone()).unwrap_or_default();
        let miners_max = rollout.miners_at_once.and_then(|miners| usize::try_from(miners).ok());
        Self { miners_max, paused: rollout.paused, ..Self::DEFAULT }
    }
}

/// Why a node is to be disrupted. Within a rank, the first of these go first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DisruptionReason {
    /// The node is deleted.
    Delete,
    /// `spec.suspend` is true.
    Suspend,
    /// The sidecar cannot sign until the node has another pod.
    Repair,
    /// The pod does not work, and the last working one returns.
    Rollback,
    /// The rollback has not helped, and the newest revision returns.
    Return,
    /// A commit has crashed with the old packages, and is tried without them.
    Reinstall,
    /// The node has set no weights, or has not served, for too long.
    Stalled,
    /// The hotkey of a miner was registered after the start of its program.
    Registered,
    /// The node gets another hotkey. In the group, one member leaves and another one joins.
    Hotkey,
    /// The spec of the node itself has changed.
    Edit,
    /// `spec.updates` has a release.
    Release,
    /// The program moves to other volumes, or a standby follows a change of the active pod.
    Replica,
    /// The user has asked for a restart. To skip the wait, the user deletes the pod.
    Restart,
    /// Settings that the node shares with others have changed, or the operator has another sidecar for it.
    Upgrade,
}

impl DisruptionReason {
    /// Whether the other nodes can only delay it for [`Policy::max_delay`]: the user has changed this very node, or
    /// the node does not do its job.
    fn has_max_delay(self, kind: Kind) -> bool {
        self != Self::Restart && !self.can_wait_for_long(kind)
    }

    /// Whether it waits for the trial of another node.
    pub(crate) fn can_wait_for_long(self, kind: Kind) -> bool {
        self == Self::Upgrade || (kind == Kind::Miner && self.is_own_change())
    }

    pub(crate) fn is_own_change(self) -> bool {
        matches!(self, Self::Edit | Self::Release)
    }

    /// Whether the pod's log may explain a problem.
    pub(crate) fn follows_a_fault(self) -> bool {
        matches!(self, Self::Rollback | Self::Return | Self::Reinstall | Self::Stalled | Self::Restart)
    }

    /// Whether the node is not meant to come back.
    fn stops_workload(self) -> bool {
        matches!(self, Self::Delete | Self::Suspend)
    }

    /// Whether the validator gives up its vote for good.
    fn leaves_group(self) -> bool {
        matches!(self, Self::Delete | Self::Hotkey)
    }
}

/// A node's request to be disrupted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DisruptionRequest {
    pub(crate) reason: DisruptionReason,
    /// What the node will share with others after an [`DisruptionReason::Upgrade`].
    pub(crate) revision: SharedRevision,
    pub(crate) since: Timestamp,
}

/// The pod of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodState {
    /// A miner also serves.
    Ready,
    /// Starting, failing, terminating or absent, although the node should have a pod.
    Down,
    /// There is no pod, and none is expected.
    Unwanted,
}

/// The node in the Raft group. Within an order, the first of these go first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Vote {
    Outside,
    Learner,
    Voter,
    Leader,
}

/// The state of a node that rollout decisions use.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct WorkloadView {
    pub(crate) key: WorkloadKey,
    pub(crate) request: Option<DisruptionRequest>,
    pub(crate) pod: PodState,
    /// Time since which `pod` is as it is.
    pub(crate) since: Timestamp,
    /// Whether it is a miner that is known not to serve.
    pub(crate) is_idle: bool,
    /// Whether it is a miner that has served until its last disruption, and is not back yet.
    pub(crate) is_changing: bool,
    pub(crate) vote: Vote,
    /// Whether the sidecar responds, follows the leader and has the log.
    pub(crate) caught_up: bool,
    /// Number of its standbys that are ready and vote.
    pub(crate) standby_votes: usize,
    /// Whether the group lets this validator restart now. `None` unless its voters have several owners.
    pub(crate) has_turn: Option<bool>,
    pub(crate) stake: Tao,
    /// Why the request must wait for a node of any Network.
    pub(crate) canary: Option<WaitReason>,
}

impl WorkloadView {
    fn votes(&self) -> bool {
        self.vote >= Vote::Voter
    }
}

/// The Raft group of the Network's validators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Group {
    /// Whether every validator's sidecar was polled: right after a start of the operator they were not.
    pub(crate) known: bool,
    /// Whether there is a leader.
    pub(crate) led: bool,
    /// Number of all voters, including those whose Validator is gone.
    pub(crate) voters: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The node may be disrupted now.
    Go,
    /// Another time, for a reason that a condition shows.
    Wait { reason: &'static str, message: String },
}

/// Decides about every node that has a [`DisruptionRequest`]. The decisions are consistent: all nodes with
/// [`Decision::Go`] can be disrupted at the same time.
pub(crate) fn decide(
    policy: &Policy,
    group: Group,
    workloads: &[WorkloadView],
    now: Timestamp,
) -> BTreeMap<WorkloadKey, Decision> {
    let mut waiting: Vec<(&WorkloadView, &DisruptionRequest)> =
        workloads.iter().filter_map(|workload| Some((workload, workload.request.as_ref()?))).collect();
    waiting.sort_by_key(|(workload, request)| {
        (workload.pod == PodState::Ready, workload.vote, request.reason, workload.stake, &workload.key)
    });
    let mut round = Round { policy, group, workloads, now, going: Vec::new() };
    let mut decisions = BTreeMap::new();
    for (workload, request) in waiting {
        let decision = if let Some((reason, message)) = round.wait_reason(workload, request) {
            Decision::Wait { reason, message }
        } else {
            round.going.push(workload);
            Decision::Go
        };
        decisions.insert(workload.key.clone(), decision);
    }
    decisions
}

/// One call of [`decide`], with the nodes that may go so far.
struct Round<'a> {
    policy: &'a Policy,
    group: Group,
    workloads: &'a [WorkloadView],
    now: Timestamp,
    going: Vec<&'a WorkloadView>,
}

/// Reason and message.
pub(crate) type WaitReason = (&'static str, String);

impl Round<'_> {
    /// What speaks against disrupting a node now.
    fn wait_reason(&self, workload: &WorkloadView, request: &DisruptionRequest) -> Option<WaitReason> {
        if self.policy.paused && request.reason == DisruptionReason::Upgrade {
            let message = "the Network has spec.rollout.paused: set it to false to continue the rollout";
            return Some((reason::ROLLOUT_PAUSED, message.into()));
        }
        if workload.canary.is_some() {
            return workload.canary.clone();
        }
        if request.reason.has_max_delay(workload.key.kind) && self.age(request.since) >= self.policy.max_delay {
            return None;
        }
        if workload.key.kind == Kind::Miner {
            return self.too_many_miners(workload, request);
        }
        let majority = || self.quorum_at_risk(workload, request);
        if workload.pod != PodState::Ready || request.reason.stops_workload() {
            // There is nothing to disrupt but a vote: a sidecar can vote while the user's container fails.
            return majority().or_else(|| self.not_its_turn(workload, request));
        }
        self.other_disrupted(workload)
            .or_else(|| self.leader_too_early(workload, request))
            .or_else(majority)
            .or_else(|| self.settling(workload))
            .or_else(|| self.not_its_turn(workload, request))
    }

    fn age(&self, since: Timestamp) -> Duration {
        Duration::try_from(self.now.duration_since(since)).unwrap_or_default()
    }

    fn others<'b>(&'b self, workload: &'b WorkloadView) -> impl Iterator<Item = &'b WorkloadView> {
        self.workloads.iter().filter(|other| other.key != workload.key && other.key.kind == workload.key.kind)
    }

    fn is_going(&self, workload: &WorkloadView) -> bool {
        self.going.iter().any(|going| going.key == workload.key)
    }

    fn too_many_miners(&self, workload: &WorkloadView, request: &DisruptionRequest) -> Option<WaitReason> {
        if workload.is_idle || request.reason.stops_workload() {
            return None;
        }
        let miners = self.others(workload).filter(|other| other.pod != PodState::Unwanted).count() + 1;
        let down = |other: &&WorkloadView| {
            let limit = if other.is_changing { self.policy.loading_max } else { self.policy.stuck };
            self.is_going(other) || (other.pod == PodState::Down && self.age(other.since) < limit)
        };
        let down = self.others(workload).filter(down).count();
        let allowed = self.policy.miners_max.unwrap_or(miners * self.policy.miners_at_once / 100).max(1);
        let message =
            || format!("other miners are restarting, and only {allowed} of {miners} may restart at the same time");
        (down >= allowed).then(|| (reason::ONE_AT_A_TIME, message()))
    }

    fn other_disrupted(&self, workload: &WorkloadView) -> Option<WaitReason> {
        let interrupted = |other: &&WorkloadView| {
            self.is_going(other) || (other.pod == PodState::Down && self.age(other.since) < self.policy.stuck)
        };
        let other = self.others(workload).find(interrupted)?;
        Some((
            reason::ONE_AT_A_TIME,
            format!("the pod of {} is restarting, and this pod restarts afterwards", other.key),
        ))
    }

    /// Each hand-over costs the group a moment, so the leader goes when no other one is left to go.
    fn leader_too_early(&self, workload: &WorkloadView, request: &DisruptionRequest) -> Option<WaitReason> {
        if workload.vote != Vote::Leader || request.reason != DisruptionReason::Upgrade {
            return None;
        }
        let goes_first = |other: &&WorkloadView| {
            other.pod == PodState::Ready && other.votes() && other.canary.is_none() && other.request.is_some()
        };
        let other = self.others(workload).find(goes_first)?;
        Some((reason::ONE_AT_A_TIME, format!("{} restarts first, because this validator leads the group", other.key)))
    }

    fn quorum_at_risk(&self, workload: &WorkloadView, request: &DisruptionRequest) -> Option<WaitReason> {
        let needs_group = |other: &WorkloadView| {
            other.pod != PodState::Unwanted
                && !other.request.as_ref().is_some_and(|request| request.reason.stops_workload())
        };
        if (request.reason.stops_workload() || request.reason.leaves_group()) && !self.others(workload).any(needs_group)
        {
            return None;
        }
        if !self.group.known {
            let message = "the operator has not reached every sidecar of the group yet";
            return (self.age(request.since) < self.policy.stuck).then(|| (reason::QUORUM_AT_RISK, message.to_owned()));
        }
        if request.reason.leaves_group() {
            // The others may need its vote until the leader has removed it, and a leader has to hand over first.
            let message = "the pod keeps running until the other validators have removed this one from their group";
            let is_member = self.group.led && workload.vote != Vote::Outside;
            return is_member.then(|| (reason::LEAVING_GROUP, message.to_owned()));
        }
        // Without a leader there is nothing to lose, and with one or two voters each disruption stops the group.
        // The voters of other owners are not among the nodes, so the group itself counts them.
        if !self.is_needed(workload) || workload.has_turn.is_some() {
            return None;
        }
        let stays = |other: &&WorkloadView| other.votes() && other.caught_up && !self.is_going(other);
        let standbys: usize = self.workloads.iter().map(|workload| workload.standby_votes).sum();
        let (staying, voters) = (self.others(workload).filter(stays).count() + standbys, self.group.voters);
        (staying * 2 <= voters).then(|| {
            let message =
                format!("without this validator only {staying} of {voters} voters of the group would be left");
            (reason::QUORUM_AT_RISK, message)
        })
    }

    fn is_needed(&self, workload: &WorkloadView) -> bool {
        workload.votes() && workload.caught_up && self.group.led && self.group.voters >= 3
    }

    /// This objection comes last, so that a validator does not keep the turn while it waits for something else.
    fn not_its_turn(&self, workload: &WorkloadView, request: &DisruptionRequest) -> Option<WaitReason> {
        let waits = workload.has_turn == Some(false) && self.is_needed(workload) && !request.reason.leaves_group();
        let message = "the voters of all owners restart one after the other, and this validator waits for its turn";
        waits.then(|| (reason::AWAITING_TURN, message.to_owned()))
    }

    fn settling(&self, workload: &WorkloadView) -> Option<WaitReason> {
        let settling = |other: &&WorkloadView| {
            let ready_for = self.age(other.since);
            let behind = other.votes() && !other.caught_up && ready_for < self.policy.stuck;
            other.pod == PodState::Ready && (ready_for < self.policy.settle || behind)
        };
        let other = self.others(workload).find(settling)?;
        Some((reason::SETTLING, format!("{} has just restarted, and this pod restarts afterwards", other.key)))
    }
}

/// What evictions need to know of a validator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Evictable {
    pub(crate) namespace: String,
    /// Whether the sidecar responds.
    pub(crate) up: bool,
    /// Whether the machine is being emptied.
    pub(crate) leaving: bool,
}

/// Number of validators that evictions must leave running, by namespace. One validator of the whole Network can be evicted: a
/// budget covers one namespace, so the others allow none. A validator that is down is the one.
pub(crate) fn budgets(validators: &[Evictable]) -> BTreeMap<String, u32> {
    let mut budgets = BTreeMap::new();
    for validator in validators {
        *budgets.entry(validator.namespace.clone()).or_default() += 1;
    }
    let one = validators.iter().min_by_key(|validator| (validator.up, !validator.leaving, &validator.namespace));
    if let Some(budget) = one.and_then(|one| budgets.get_mut(&one.namespace)) {
        *budget -= 1;
    }
    budgets
}

#[cfg(test)]
mod tests;
