//! Decides which workloads of a Network can be disrupted now. This module has no I/O.
//!
//! Every planned disruption needs a decision: edits, Network changes, new sidecar images, suspensions and deletions.
//! Validators restart one at a time, from the least to the most important, so that the Raft group keeps its quorum.
//! Other workloads can delay a user's change to a single validator by at most [`Policy::max_delay`]. A serving miner
//! waits until restarted miners are serving again. Crashes and evictions do not need a decision, but the other
//! workloads wait until they are over.

use std::collections::BTreeMap;
use std::time::Duration;

use crds::v1alpha1::Network;
use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;
use sidecar_util::Tao;

use crate::model::revision::SharedRevision;
use crate::model::workload::{Kind, WorkloadKey};

/// The limits within which [`decide`] allows pods to be disrupted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Policy {
    /// Percentage of the miners that may be down at the same time. At least one miner is always allowed.
    pub(crate) miners_at_once: usize,
    /// Number of miners that may be down at the same time. Overrides `miners_at_once`.
    pub(crate) miners_max: Option<usize>,
    /// Whether [`DisruptionReason::Upgrade`] waits for the user.
    pub(crate) paused: bool,
    /// How long a validator must have been ready before the next one restarts.
    pub(crate) settle: Duration,
    /// Maximum time that other workloads can delay a disruption that the user's edit, or a fault, makes necessary.
    /// `DisruptionReason::has_max_delay` says which disruptions this covers.
    pub(crate) max_delay: Duration,
    /// Maximum time for which a workload that is down, or a validator that lags behind the Raft log, delays the
    /// restarts of other workloads.
    pub(crate) stuck: Duration,
    /// Maximum time for which a miner that was serving until its restart delays other miners. It is longer than
    /// `stuck`, because the miner may be loading large models.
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
        // Longer than the 15 minutes that a trial allows.
        loading_max: Duration::from_mins(20),
    };

    pub(crate) fn of(network: Option<&Network>) -> Self {
        let rollout = network.and_then(|network| network.spec.rollout.clone()).unwrap_or_default();
        let miners_max = rollout.miners_at_once.and_then(|miners| usize::try_from(miners).ok());
        Self { miners_max, paused: rollout.paused, ..Self::DEFAULT }
    }
}

/// Why a workload needs to be disrupted. Among workloads with the same readiness and Raft role, those with an earlier
/// variant are disrupted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DisruptionReason {
    /// The workload is being deleted.
    Delete,
    /// `spec.suspend` is true, or a hold allows no pod.
    Suspend,
    /// The sidecar cannot sign until the pod is replaced.
    Repair,
    /// The pod does not work, and is rolled back to the last working pod.
    Rollback,
    /// The rollback did not help, so the newest revision is restored.
    Return,
    /// A git commit crashed with the Python packages of an earlier commit, and is retried in an empty environment.
    Reinstall,
    /// The workload has not set weights, or has not served requests, for too long.
    Stalled,
    /// A miner's hotkey was registered after its program started.
    Registered,
    /// The workload's hotkey changes. In the Raft group, one member leaves and another joins.
    Hotkey,
    /// The workload's own spec has changed.
    Edit,
    /// `spec.updates` has found a new release.
    Release,
    /// The program switches to another replica's volumes, or a standby is updated to match the active pod.
    Replica,
    /// The user has requested a restart. The user can skip the wait by deleting the pod.
    Restart,
    /// Settings that the workload shares with others have changed, or the operator has a new sidecar image for it.
    Upgrade,
}

impl DisruptionReason {
    /// Returns whether other workloads can delay the disruption by at most [`Policy::max_delay`]. This applies if the
    /// user has changed this particular workload, or if the workload is not working.
    fn has_max_delay(self, kind: Kind) -> bool {
        self != Self::Restart && !self.can_wait_for_long(kind)
    }

    /// Returns whether the disruption may have to wait until another workload has tried the same change.
    pub(crate) fn can_wait_for_long(self, kind: Kind) -> bool {
        self == Self::Upgrade || (kind == Kind::Miner && self.is_own_change())
    }

    /// Returns whether the disruption applies an edit or a release of the workload itself.
    pub(crate) fn is_own_change(self) -> bool {
        matches!(self, Self::Edit | Self::Release)
    }

    /// Returns whether the disruption follows a problem that the pod's log may explain.
    pub(crate) fn follows_a_fault(self) -> bool {
        matches!(self, Self::Rollback | Self::Return | Self::Reinstall | Self::Stalled | Self::Restart)
    }

    /// Returns whether the pod is stopped without a replacement.
    fn stops_workload(self) -> bool {
        matches!(self, Self::Delete | Self::Suspend)
    }

    /// Returns whether the validator permanently gives up its vote.
    fn leaves_group(self) -> bool {
        matches!(self, Self::Delete | Self::Hotkey)
    }
}

/// A workload's request to be disrupted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DisruptionRequest {
    pub(crate) reason: DisruptionReason,
    /// The Network settings and sidecar image that the workload will have after a [`DisruptionReason::Upgrade`].
    pub(crate) revision: SharedRevision,
    pub(crate) since: Timestamp,
}

/// The state of a workload's pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PodState {
    /// The pod is ready. A miner must also be serving.
    Ready,
    /// The pod is starting, failing, terminating or absent, although the workload should have one.
    Down,
    /// There is no pod, and none is expected.
    Unwanted,
}

/// A workload's role in the Raft group. Among workloads with the same readiness, those with an earlier variant are
/// disrupted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Vote {
    Outside,
    Learner,
    Voter,
    Leader,
}

/// The state of a workload that rollout decisions are based on.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct WorkloadView {
    pub(crate) key: WorkloadKey,
    pub(crate) request: Option<DisruptionRequest>,
    pub(crate) pod: PodState,
    /// When the pod entered the state in `pod`.
    pub(crate) since: Timestamp,
    /// Whether this is a miner that is known not to be serving.
    pub(crate) is_idle: bool,
    /// Whether this is a miner that was serving until its last disruption, and has not recovered yet.
    pub(crate) is_changing: bool,
    pub(crate) vote: Vote,
    /// Whether the sidecar responds, follows the current leader and has caught up with the Raft log.
    pub(crate) caught_up: bool,
    /// Number of the validator's standbys that are ready and are voters.
    pub(crate) standby_votes: usize,
    /// Whether the Raft group lets this validator restart now. Voters of different owners take turns through the group,
    /// so this is `None` if all voters have the same owner.
    pub(crate) has_turn: Option<bool>,
    pub(crate) stake: Tao,
    /// Why the request must wait for a canary: a workload, of any Network, that tries the same change first.
    pub(crate) canary: Option<WaitReason>,
}

impl WorkloadView {
    fn votes(&self) -> bool {
        self.vote >= Vote::Voter
    }

    /// Returns whether the workload should have a pod, and has not asked to be deleted or suspended.
    fn needs_group(&self) -> bool {
        let is_stopping = self.request.as_ref().is_some_and(|request| request.reason.stops_workload());
        self.pod != PodState::Unwanted && !is_stopping
    }
}

/// The Raft group of the Network's validators.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Group {
    /// Whether all workloads have reported and every validator's sidecar has been polled. This is false just after the
    /// operator starts.
    pub(crate) known: bool,
    /// Whether the Raft group has a leader.
    pub(crate) led: bool,
    /// Number of all voters, including those whose Validator is gone.
    pub(crate) voters: usize,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The workload may be disrupted now.
    Go,
    /// The workload must wait. The reason and message are shown in a condition.
    Wait { reason: &'static str, message: String },
}

/// Returns a decision for every workload that has a [`DisruptionRequest`]. The decisions are consistent: all workloads
/// with [`Decision::Go`] can be disrupted at the same time.
///
/// 1. Sorts the requests from the least to the most important workload: by readiness, role in the Raft group, reason
///    for the disruption, and stake.
/// 2. Decides each request in that order. Workloads that have already been allowed count as down for the later ones.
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

/// The state of one call of [`decide`]. `going` contains the workloads that have been allowed so far.
struct Round<'a> {
    policy: &'a Policy,
    group: Group,
    workloads: &'a [WorkloadView],
    now: Timestamp,
    going: Vec<&'a WorkloadView>,
}

/// The reason and message of a condition that explains a wait.
pub(crate) type WaitReason = (&'static str, String);

impl Round<'_> {
    /// Returns why a workload must wait, or `None` if it can be disrupted now.
    ///
    /// The first rule that applies decides:
    ///
    /// 1. New shared settings or a new sidecar image wait while the Network's rollout is paused.
    /// 2. A change waits for its canary.
    /// 3. A request that is limited by [`Policy::max_delay`] is granted once it has waited that long.
    /// 4. A miner waits only while too many other miners are down.
    /// 5. A validator that is not ready, or is being stopped, waits only for the group's quorum and for its turn.
    /// 6. Any other validator also waits for other validators to restart and settle.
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

        if workload.pod != PodState::Ready || request.reason.stops_workload() {
            // Only the vote is at stake here: a sidecar can vote even while the user's container is failing.
            return self.quorum_at_risk(workload, request).or_else(|| self.not_its_turn(workload, request));
        }
        self.other_disrupted(workload)
            .or_else(|| self.leader_too_early(workload, request))
            .or_else(|| self.quorum_at_risk(workload, request))
            .or_else(|| self.other_settling(workload))
            .or_else(|| self.not_its_turn(workload, request))
    }

    fn age(&self, since: Timestamp) -> Duration {
        Duration::try_from(self.now.duration_since(since)).unwrap_or_default()
    }

    /// Returns the Network's other workloads of the same kind.
    fn others<'b>(&'b self, workload: &'b WorkloadView) -> impl Iterator<Item = &'b WorkloadView> {
        self.workloads.iter().filter(|other| other.key != workload.key && other.key.kind == workload.key.kind)
    }

    /// Returns whether the workload's disruption has already been allowed in this call of `decide`.
    fn is_going(&self, workload: &WorkloadView) -> bool {
        self.going.iter().any(|going| going.key == workload.key)
    }

    /// Returns whether the workload's disruption has already been allowed in this call of `decide`, or its pod has been
    /// down for less than `limit`.
    fn is_restarting(&self, workload: &WorkloadView, limit: Duration) -> bool {
        self.is_going(workload) || (workload.pod == PodState::Down && self.age(workload.since) < limit)
    }

    /// Makes a serving miner wait while as many other miners are restarting as the policy allows.
    fn too_many_miners(&self, workload: &WorkloadView, request: &DisruptionRequest) -> Option<WaitReason> {
        if workload.is_idle || request.reason.stops_workload() {
            return None;
        }

        let mut restarting = 0;
        for other in self.others(workload) {
            let limit = if other.is_changing { self.policy.loading_max } else { self.policy.stuck };
            if self.is_restarting(other, limit) {
                restarting += 1;
            }
        }

        let miners = self.others(workload).filter(|other| other.pod != PodState::Unwanted).count() + 1;
        let allowed = self.policy.miners_max.unwrap_or(miners * self.policy.miners_at_once / 100).max(1);
        if restarting < allowed {
            return None;
        }
        let message =
            format!("other miners are restarting, and only {allowed} of {miners} may restart at the same time");
        Some((reason::ONE_AT_A_TIME, message))
    }

    /// Makes a validator wait while another validator is restarting.
    fn other_disrupted(&self, workload: &WorkloadView) -> Option<WaitReason> {
        let other = self.others(workload).find(|other| self.is_restarting(other, self.policy.stuck))?;
        Some((
            reason::ONE_AT_A_TIME,
            format!("the pod of {} is restarting, and this pod restarts afterwards", other.key),
        ))
    }

    /// Makes the leader wait until the other voters have restarted, because each leadership transfer briefly interrupts
    /// the group.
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

    /// Makes a validator wait if the Raft group could lose its quorum without the validator's vote.
    fn quorum_at_risk(&self, workload: &WorkloadView, request: &DisruptionRequest) -> Option<WaitReason> {
        let stops_voting = request.reason.stops_workload() || request.reason.leaves_group();
        if stops_voting && !self.others(workload).any(WorkloadView::needs_group) {
            return None;
        }

        if !self.group.known {
            if self.age(request.since) >= self.policy.stuck {
                return None;
            }
            let message = "the operator has not reached every sidecar of the group yet";
            return Some((reason::QUORUM_AT_RISK, message.to_owned()));
        }

        if request.reason.leaves_group() {
            let is_member = self.group.led && workload.vote != Vote::Outside;
            if !is_member {
                return None;
            }
            // The others may need this vote until the leader has removed the member, and a leader must first transfer
            // its leadership.
            let message = "the pod keeps running until the other validators have removed this one from their group";
            return Some((reason::LEAVING_GROUP, message.to_owned()));
        }

        // Voters of other owners are not among the workloads, so in that case the group checks its own quorum.
        let has_several_owners = workload.has_turn.is_some();
        if has_several_owners || !self.counts_for_quorum(workload) {
            return None;
        }

        let keeps_voting = |other: &&WorkloadView| other.votes() && other.caught_up && !self.is_going(other);
        let standbys: usize = self.workloads.iter().map(|workload| workload.standby_votes).sum();
        let staying = self.others(workload).filter(keeps_voting).count() + standbys;
        let voters = self.group.voters;
        if staying * 2 > voters {
            return None;
        }
        let message = format!("without this validator only {staying} of {voters} voters of the group would be left");
        Some((reason::QUORUM_AT_RISK, message))
    }

    /// Returns whether the validator is an up-to-date voter of a group whose quorum can be protected. Without a leader
    /// there is no quorum to lose, and with one or two voters every disruption stops the group.
    fn counts_for_quorum(&self, workload: &WorkloadView) -> bool {
        workload.votes() && workload.caught_up && self.group.led && self.group.voters >= 3
    }

    /// Makes a validator wait until the Raft group lets it restart, if the group's voters have several owners and so
    /// restart in turns. This is checked last, so that a validator does not block the other owners while it waits for
    /// something else.
    fn not_its_turn(&self, workload: &WorkloadView, request: &DisruptionRequest) -> Option<WaitReason> {
        let lacks_turn = workload.has_turn == Some(false);
        if !lacks_turn || !self.counts_for_quorum(workload) || request.reason.leaves_group() {
            return None;
        }
        let message = "the voters of all owners restart one after the other, and this validator waits for its turn";
        Some((reason::AWAITING_TURN, message.to_owned()))
    }

    /// Makes a validator wait while another has only just become ready, or is still catching up with the Raft log.
    fn other_settling(&self, workload: &WorkloadView) -> Option<WaitReason> {
        let is_settling = |other: &&WorkloadView| {
            let ready_for = self.age(other.since);
            let is_catching_up = other.votes() && !other.caught_up && ready_for < self.policy.stuck;
            other.pod == PodState::Ready && (ready_for < self.policy.settle || is_catching_up)
        };
        let other = self.others(workload).find(is_settling)?;
        Some((reason::SETTLING, format!("{} has just restarted, and this pod restarts afterwards", other.key)))
    }
}

/// The state of a validator that eviction budgets are based on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Evictable {
    pub(crate) namespace: String,
    /// Whether the sidecar responds.
    pub(crate) up: bool,
    /// Whether the validator's Kubernetes node is being drained.
    pub(crate) leaving: bool,
}

/// Returns how many validators evictions must leave running in each namespace.
///
/// Only one validator of the whole Network may be evicted. A disruption budget covers a single namespace, so the
/// budgets of the other namespaces allow no evictions. A validator that is already down counts as that one validator.
pub(crate) fn budgets(validators: &[Evictable]) -> BTreeMap<String, u32> {
    let mut budgets = BTreeMap::new();
    for validator in validators {
        *budgets.entry(validator.namespace.clone()).or_default() += 1;
    }

    // Prefer a validator that is already down, and then one whose Kubernetes node is being drained.
    let evictable = validators.iter().min_by_key(|validator| (validator.up, !validator.leaving, &validator.namespace));
    if let Some(evictable) = evictable
        && let Some(budget) = budgets.get_mut(&evictable.namespace)
    {
        *budget -= 1;
    }
    budgets
}

#[cfg(test)]
mod tests;
