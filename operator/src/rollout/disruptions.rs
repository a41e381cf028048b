//! Collects the state and the disruption request of every workload. [`decide`] sees all workloads of a Network
//! together, under one lock, so that concurrent reconciles never stop two pods that depend on each other.
//!
//! The state is only kept in memory. After the operator starts, every workload reports again, and no working validator
//! is disrupted until then.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use crds::v1alpha1::Proof;
use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;
use parking_lot::Mutex;
use sidecar_util::http::{GroupRole, GroupStatus};
use sidecar_util::{Hotkey, Tao};

use crate::cluster::stores::Stores;
use crate::cluster::triggers::Triggers;
use crate::model::revision::SharedRevision;
use crate::model::workload::{Kind, WorkloadKey};
use crate::probes::chains::Chains;
use crate::probes::sidecars::{PollResult, Sidecars};
use crate::rollout::canary::{Canaries, CanaryState, Known, Participant};
use crate::rollout::decide::{
    Decision, DisruptionReason, DisruptionRequest, Evictable, Group, PodState, Policy, Vote, WorkloadView, budgets,
    decide,
};

/// Maximum number of Raft log entries that a group member can be behind and still count as caught up. Some lag is
/// expected, because sidecars are polled one after another.
const LAG_MAX: u64 = 1000;
/// Base requeue delay of a workload that is waiting for permission to disrupt its pod. The workload is reconciled
/// earlier if another waiting workload's reconcile finds that it may proceed.
const RECHECK: Duration = Duration::from_secs(5);
/// Time that is added to `RECHECK` for each workload that is waiting for permission to disrupt its pod.
const RECHECK_PER_WORKLOAD: Duration = Duration::from_millis(20);

/// Maximum time that a pod is expected to still look ready after its disruption was allowed.
pub(super) const EFFECT_MAX: Duration = Duration::from_secs(30);

/// What a workload reports in each reconcile.
#[derive(Debug, Clone)]
pub(crate) struct Report {
    pub(crate) network: String,
    pub(crate) hotkey: Option<Hotkey>,
    pub(crate) pod: PodState,
    /// When the pod became ready. If `None`, the time of the first report with this pod state is used.
    pub(crate) ready_since: Option<Timestamp>,
    /// Whether this is a miner that is known not to be serving.
    pub(crate) is_idle: bool,
    /// Whether any of the workload's pods is on a cordoned Kubernetes node.
    pub(crate) cordoned: bool,
    /// The readiness of each standby, excluding those that have never started.
    pub(crate) standbys: Vec<bool>,
}

impl Report {
    /// Returns whether the two reports differ in anything that a Network's reconcile depends on.
    fn differs_for_network(&self, other: &Self) -> bool {
        self.pod != other.pod
            || self.hotkey != other.hotkey
            || self.cordoned != other.cordoned
            || self.standbys != other.standbys
            || self.network != other.network
    }
}

/// What the operator remembers about a workload between reconciles.
struct WorkloadState {
    report: Report,
    /// When the pod entered its current state.
    since: Timestamp,
    request: Option<DisruptionRequest>,
    /// When the last [`Decision::Go`] was given. Cleared once the disruption is visible in the pod, or after
    /// `EFFECT_MAX`.
    allowed_at: Option<Timestamp>,
    /// Whether the request is only waiting for the Raft group, whose voters have several owners, to let this validator
    /// restart.
    awaits_turn: bool,
    canary_state: CanaryState,
    /// The last request that was granted, with the time of the decision.
    granted: Option<DisruptionRequest>,
    /// Whether this is a miner that has yet to recover from its last disruption. See [`WorkloadView::is_changing`].
    is_changing: bool,
    /// Id of a change that the miner received while it was not serving. See [`Participant::excused`].
    excused: Option<String>,
}

impl WorkloadState {
    /// Returns the state of a workload that reports for the first time.
    fn new(report: Report, now: Timestamp) -> Self {
        Self {
            since: report.ready_since.unwrap_or(now),
            report,
            request: None,
            allowed_at: None,
            awaits_turn: false,
            canary_state: CanaryState::default(),
            granted: None,
            is_changing: false,
            excused: None,
        }
    }

    /// Replaces the workload's report. Returns whether the Network must be reconciled.
    fn update(&mut self, mut report: Report, now: Timestamp) -> bool {
        // The kubelet takes a moment to restart a sidecar. The pod still looks ready until then, but must count as
        // down.
        if self.is_disruption_pending(&report, now) {
            report.pod = PodState::Down;
            report.ready_since = None;
        } else {
            self.allowed_at = None;
        }

        if let Some(ready_since) = report.ready_since {
            self.since = ready_since;
        } else if report.pod != self.report.pod {
            self.since = now;
        }
        if report.pod != PodState::Down {
            self.is_changing = false;
        }

        let has_changed = report.differs_for_network(&self.report);
        self.report = report;
        has_changed
    }

    /// Returns whether a disruption was granted less than [`EFFECT_MAX`] ago, and `report` says that the pod has been
    /// ready ever since.
    fn is_disruption_pending(&self, report: &Report, now: Timestamp) -> bool {
        let Some(allowed_at) = self.allowed_at else { return false };
        let Some(ready_since) = report.ready_since else { return false };
        let is_recent = Duration::try_from(now.duration_since(allowed_at)).is_ok_and(|age| age < EFFECT_MAX);
        ready_since <= allowed_at && is_recent
    }

    /// Grants the workload's request. From now on, the workload counts as down.
    fn allow(&mut self, now: Timestamp) {
        self.granted = self.request.take().map(|request| DisruptionRequest { since: now, ..request });

        if self.granted.as_ref().is_some_and(|granted| granted.reason.is_own_change()) {
            // A miner that is still loading its previous change does not count as broken.
            let is_broken = self.report.is_idle && !self.is_changing;
            self.excused = match &self.canary_state.changes.wanted {
                Some(wanted) if is_broken => Some(wanted.id.clone()),
                _ => None,
            };
        }

        // Keep the old time for a miner that is not serving, so that a long outage does not delay the others again.
        if !self.report.is_idle {
            self.since = now;
            self.is_changing = true;
        }
        self.report.pod = PodState::Down;
        self.allowed_at = Some(now);
    }

    /// Returns the workload as input for [`decide`]. `newest` is the most recent status of the Raft group from any
    /// sidecar that knows a leader, and `own` is the status from this workload's sidecar.
    fn view(
        &self,
        key: &WorkloadKey,
        newest: Option<&GroupStatus>,
        own: Option<&GroupStatus>,
        stake: Tao,
    ) -> WorkloadView {
        let mut view = WorkloadView {
            key: key.clone(),
            request: self.request.clone(),
            pod: self.report.pod,
            since: self.since,
            is_idle: self.report.is_idle,
            is_changing: self.is_changing,
            vote: Vote::Outside,
            caught_up: false,
            standby_votes: 0,
            has_turn: own.and_then(|own| own.restart_turn),
            stake,
            canary: None,
        };
        if let Some(newest) = newest {
            if let Some(hotkey) = &self.report.hotkey {
                view.vote = vote(newest, hotkey);
            }
            view.caught_up = own.is_some_and(|own| has_caught_up(newest, own));
            view.standby_votes = standby_votes(newest, &self.report);
        }
        view
    }

    fn participant<'a>(&'a self, key: &'a WorkloadKey) -> Participant<'a> {
        Participant {
            key,
            report: &self.report,
            canary_state: &self.canary_state,
            request: self.request.as_ref(),
            granted: self.granted.as_ref(),
            excused: self.excused.as_deref(),
        }
    }
}

/// The rollout state of the workloads of all Networks.
#[derive(Default)]
pub(crate) struct Disruptions(Mutex<HashMap<WorkloadKey, WorkloadState>>);

impl Disruptions {
    /// Stores a workload's report. Returns whether the Network must be reconciled.
    pub(crate) fn report(&self, key: &WorkloadKey, report: Report, now: Timestamp) -> bool {
        let mut workloads = self.0.lock();
        if let Some(workload) = workloads.get_mut(key) {
            return workload.update(report, now);
        }
        workloads.insert(key.clone(), WorkloadState::new(report, now));
        true
    }

    /// Stores the workload's state for choosing which workload tries a change first. Does nothing if the workload has
    /// not reported yet.
    pub(crate) fn set_canary_state(&self, key: &WorkloadKey, canary_state: CanaryState) {
        if let Some(workload) = self.0.lock().get_mut(key) {
            workload.canary_state = canary_state;
        }
    }

    /// Returns the shared changes (Network settings and sidecar images) that a new pod of the workload may have: those
    /// that have already worked on some workload, and those for which its last pod was deleted.
    pub(crate) fn cleared_changes(&self, key: &WorkloadKey, required: Proof, now: Timestamp) -> BTreeSet<String> {
        let workloads = self.0.lock();
        let mut cleared = canaries(&workloads, now).cleared_for(required);
        if let Some(workload) = workloads.get(key)
            && let Some(granted) = &workload.granted
        {
            cleared.extend(granted.revision.parts().map(str::to_owned));
        }
        cleared
    }

    /// Returns whether all these workloads have reported since the operator started.
    pub(crate) fn know(&self, keys: &[WorkloadKey]) -> bool {
        let workloads = self.0.lock();
        keys.iter().all(|key| workloads.contains_key(key))
    }

    /// Returns whether the workload's sidecar should ask its Raft group for permission to restart. Voters of different
    /// owners use this to restart one at a time.
    pub(crate) fn awaits_turn(&self, key: &WorkloadKey) -> bool {
        self.0.lock().get(key).is_some_and(|workload| workload.awaits_turn && workload.request.is_some())
    }

    /// Withdraws the workload's disruption request.
    pub(crate) fn withdraw(&self, key: &WorkloadKey) {
        if let Some(workload) = self.0.lock().get_mut(key) {
            workload.request = None;
        }
    }

    /// Removes the state of a deleted workload.
    pub(crate) fn forget(&self, key: &WorkloadKey) {
        self.0.lock().remove(key);
    }

    /// Returns the requeue delay of a workload that is waiting for permission to disrupt its pod.
    pub(crate) fn recheck(&self) -> Duration {
        let waiting = self.0.lock().values().filter(|workload| workload.request.is_some()).count();
        RECHECK + RECHECK_PER_WORKLOAD * u32::try_from(waiting).unwrap_or(u32::MAX)
    }
}

/// The requests of all workloads, together with the other data that a decision needs.
pub(crate) struct Rollout<'a> {
    pub(crate) disruptions: &'a Disruptions,
    pub(crate) stores: &'a Stores,
    pub(crate) sidecars: &'a Sidecars,
    pub(crate) chains: &'a Chains,
    pub(crate) triggers: &'a Triggers,
}

impl Rollout<'_> {
    /// Asks whether a workload may be disrupted now. The workload must have reported its state first. After
    /// [`Decision::Go`], it counts as down.
    ///
    /// 1. Stores the request. Repeating a request does not reset the time that it has waited.
    /// 2. Decides all requests of the workload's Network together.
    /// 3. Grants the request if it may go. Otherwise, triggers a reconcile of the other workloads that may go.
    pub(crate) fn request(
        &self,
        key: &WorkloadKey,
        reason: DisruptionReason,
        revision: SharedRevision,
        now: Timestamp,
    ) -> Decision {
        let mut workloads = self.disruptions.0.lock();
        let Some(workload) = workloads.get_mut(key) else { return Decision::Go };
        let is_repeated =
            workload.request.as_ref().is_some_and(|request| request.reason == reason && request.revision == revision);
        if !is_repeated {
            workload.request = Some(DisruptionRequest { reason, revision, since: now });
        }

        let network = workload.report.network.clone();
        let mut decisions = self.decide_network(&workloads, &network, now);
        let decision = decisions.remove(key).unwrap_or(Decision::Go);

        if let Some(workload) = workloads.get_mut(key) {
            workload.awaits_turn = matches!(decision, Decision::Wait { reason: reason::AWAITING_TURN, .. });
            if decision == Decision::Go {
                workload.allow(now);
                return decision;
            }
        }
        for (other, other_decision) in &decisions {
            if *other_decision == Decision::Go {
                self.triggers.workload(other);
            }
        }
        decision
    }

    /// Returns a decision for every disruption request in a Network. `workloads` covers all Networks, because the
    /// canary that tries a change first can belong to any of them.
    fn decide_network(
        &self,
        workloads: &HashMap<WorkloadKey, WorkloadState>,
        network: &str,
        now: Timestamp,
    ) -> BTreeMap<WorkloadKey, Decision> {
        let (group, mut views) = self.views(workloads, network);

        let canaries = canaries(workloads, now);
        let have_reported = |keys: Vec<WorkloadKey>| keys.iter().all(|key| workloads.contains_key(key));
        let known = Known {
            cluster: have_reported(self.stores.all_keys()),
            network: have_reported(self.stores.keys_of(network)),
        };
        for view in &mut views {
            view.canary = canaries.wait_reason(&workloads[&view.key].participant(&view.key), known);
        }

        let policy = Policy::of(self.stores.network(network).as_deref());
        decide(&policy, group, &views, now)
    }

    /// Returns how many validators evictions must leave running in each namespace, or `None` until the operator knows
    /// the state of all validators.
    pub(crate) fn eviction_budgets(&self, network: &str, now: Timestamp) -> Option<BTreeMap<String, u32>> {
        let workloads = self.disruptions.0.lock();
        let (group, views) = self.views(&workloads, network);
        if !group.known {
            return None;
        }

        let mut pods = Vec::new();
        for view in views.iter().filter(|view| counts_for_evictions(view, now)) {
            let Some(WorkloadState { report, .. }) = workloads.get(&view.key) else { continue };
            let evictable =
                |up: bool| Evictable { namespace: view.key.namespace.clone(), up, leaving: report.cordoned };
            for is_ready in &report.standbys {
                pods.push(evictable(*is_ready));
            }
            pods.push(evictable(view.pod == PodState::Ready));
        }
        Some(budgets(&pods))
    }

    /// Returns the group and the workloads of a Network as input for [`decide`].
    fn views(&self, workloads: &HashMap<WorkloadKey, WorkloadState>, network: &str) -> (Group, Vec<WorkloadView>) {
        let workloads: HashMap<_, _> =
            workloads.iter().filter(|(_, workload)| workload.report.network == network).collect();
        let validators = workloads.keys().filter(|key| key.kind == Kind::Validator);
        let polls: HashMap<&WorkloadKey, PollResult> =
            validators.map(|key| (*key, self.sidecars.last_poll(key))).collect();

        // Each sidecar has its own view of the group. Use the one from the latest Raft term, preferably the leader's.
        let statuses = polls.values().filter_map(|poll| poll.body()?.group.as_ref());
        let with_leader = statuses.filter(|group| group.leader.is_some());
        let newest = with_leader.max_by_key(|group| (group.term, group.role == GroupRole::Leader));

        let all_reported = self.stores.keys_of(network).iter().all(|key| workloads.contains_key(key));
        let all_polled = !polls.values().any(|poll| matches!(poll, PollResult::NotPolled));
        let group = Group {
            known: all_reported && all_polled,
            led: newest.is_some(),
            voters: newest.map_or(0, |group| group.voters.len()),
        };

        let chain = self.stores.network(network).map_or_default(|network| self.chains.state(&network));
        let views = workloads.iter().map(|(key, workload)| {
            let own = polls.get(*key).and_then(|poll| poll.body()?.group.as_ref());
            let neuron = workload.report.hotkey.and_then(|hotkey| chain.metagraph.as_ref()?.by_hotkey(&hotkey));
            let stake = neuron.map_or(Tao::ZERO, |neuron| neuron.total_stake);
            workload.view(key, newest, own, stake)
        });
        (group, views.collect())
    }
}

/// Returns whether a workload is a validator that eviction budgets cover. A validator without a vote is left out once
/// it has been down for [`Policy::stuck`], so that it does not block the eviction of the others.
fn counts_for_evictions(view: &WorkloadView, now: Timestamp) -> bool {
    let down_for = Duration::try_from(now.duration_since(view.since)).unwrap_or_default();
    let is_stuck = view.pod == PodState::Down && view.vote < Vote::Voter && down_for >= Policy::DEFAULT.stuck;
    view.key.kind == Kind::Validator && view.pod != PodState::Unwanted && !is_stuck
}

fn canaries(workloads: &HashMap<WorkloadKey, WorkloadState>, now: Timestamp) -> Canaries<'_> {
    Canaries::new(workloads.iter().map(|(key, workload)| workload.participant(key)), now)
}

fn vote(group: &GroupStatus, hotkey: &Hotkey) -> Vote {
    if group.leader.as_ref() == Some(hotkey) {
        Vote::Leader
    } else if group.voters.contains(hotkey) {
        Vote::Voter
    } else if group.learners.contains(hotkey) {
        Vote::Learner
    } else {
        Vote::Outside
    }
}

/// Returns how many of a validator's ready standbys are voters. The operator does not know which replicas vote, so it
/// assumes the worst case: that the active replica and all standbys that are down do.
fn standby_votes(group: &GroupStatus, report: &Report) -> usize {
    let votes = group.voters.iter().filter(|voter| Some(**voter) == report.hotkey).count();
    let standbys_down = report.standbys.iter().filter(|is_ready| !**is_ready).count();
    votes.saturating_sub(1 + standbys_down)
}

fn has_caught_up(newest: &GroupStatus, own: &GroupStatus) -> bool {
    own.leader == newest.leader && own.applied_index + LAG_MAX >= newest.applied_index
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::key;

    #[test]
    fn a_workload_counts_as_down_from_the_decision_until_its_pod_is_back() {
        let at = |second: i64| Timestamp::from_second(1000 + second).unwrap();
        let workloads = Disruptions::default();
        let state = |ready_since: Option<i64>, now: i64| {
            let pod = if ready_since.is_some() { PodState::Ready } else { PodState::Down };
            let ready_since = ready_since.map(at);
            let report = Report {
                network: "default".into(),
                hotkey: None,
                pod,
                ready_since,
                is_idle: false,
                cordoned: false,
                standbys: Vec::new(),
            };
            workloads.report(&key(), report, at(now));
            workloads.0.lock()[&key()].report.pod
        };
        assert_eq!(state(Some(-100), 0), PodState::Ready);
        workloads.0.lock().get_mut(&key()).unwrap().allow(at(1));
        assert_eq!(state(Some(-100), 2), PodState::Down, "the kubelet has not restarted the sidecar yet");
        assert_eq!(state(None, 3), PodState::Down);
        assert_eq!(state(Some(6), 6), PodState::Ready);

        workloads.0.lock().get_mut(&key()).unwrap().allow(at(10));
        assert_eq!(state(Some(6), 39), PodState::Down);
        assert_eq!(state(Some(6), 40), PodState::Ready, "the disruption did not happen");
    }
}
