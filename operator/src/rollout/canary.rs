//! Lets one node, the *canary*, try a change before the others get it. Its failure holds them back. Pure.
//!
//! | [`Change`] | scope | the canary | a failure holds back |
//! |---|---|---|---|
//! | Settings, or the sidecar's image | The cluster, because most Networks have one validator | The first node that works | All other nodes, until one has proven the change. For a validator that sets weights, only weights are a proof |
//! | An edit or a release of miners | Their Network | The miner with the fewest failures, so one broken machine blocks no release | All miners, until it has worked on more of them than it has failed on |
//!
//! A miner that does not serve has nothing to lose: it changes at once, and its result holds nobody back.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use crds::v1alpha1::Proof;
use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;

use crate::model::revision::SharedRevision;
use crate::model::workload::{Kind, WorkloadKey};
use crate::rollout::decide::{DisruptionReason, DisruptionRequest, PodState, Policy, WaitReason};
use crate::rollout::disruptions::{EFFECT_MAX, Report};

/// A node that does not work now would blame the change. It leaves the first try to the others for this long.
const UNFIT_WAIT: Duration = Duration::from_mins(5);
/// A node counts as the canary for this long after its permission, even if it has no pod to go back to.
const PERMISSION_MAX: Duration = Duration::from_mins(15);
const FIX_SHARED: &str = "correct the Network or the sidecar's image";
const FIX_OF_MINERS: &str = "correct it, wait for the retry, or delete this pod to apply it anyway";

/// What the pod of a node does now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Health {
    #[default]
    Down,
    /// It is ready, but is not known to do its job.
    Idle,
    Works,
}

/// A node and its shared revisions.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct CanaryState {
    /// That of the pod.
    pub(crate) running: SharedRevision,
    /// That of the last working pod, and how it has shown that it works.
    pub(crate) proven: Option<(SharedRevision, Proof)>,
    /// The last one that the node could not run.
    pub(crate) failed: Option<SharedRevision>,
    /// What a changed pod of the node must show.
    pub(crate) required: Proof,
    /// Whether a trial can end: the operator reads the chain, and the node is not paused.
    pub(crate) is_judged: bool,
    pub(crate) health: Health,
    pub(crate) changes: MinerChanges,
}

/// The changes of a miner, by their ids.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct MinerChanges {
    pub(crate) wanted: Option<Wanted>,
    /// Those that are rolled back.
    pub(crate) failed: Vec<String>,
    /// The one that has led to its working pod.
    pub(crate) proven: Option<String>,
    /// Whether the user has asked for the change with `update`.
    pub(crate) is_urgent: bool,
    /// Whether its trial has no deadline now, as without a registration.
    pub(crate) is_hindered: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Wanted {
    pub(crate) id: String,
    pub(crate) failures: u32,
    /// Whether the pod has the change, or is being replaced.
    pub(crate) is_on_trial: bool,
}

/// A node, as the choice of a canary sees it.
pub(crate) struct Participant<'a> {
    pub(crate) key: &'a WorkloadKey,
    pub(crate) report: &'a Report,
    pub(crate) canary_state: &'a CanaryState,
    pub(crate) request: Option<&'a DisruptionRequest>,
    /// Its last request that was granted, with the time of the decision.
    pub(crate) granted: Option<&'a DisruptionRequest>,
    /// The change that a miner has got while it did not serve.
    pub(crate) excused: Option<&'a str>,
}

impl Participant<'_> {
    /// Whether it is a miner that serves, and asks for a change of its own.
    fn is_waiting_miner(&self) -> bool {
        let asks = self.request.is_some_and(|request| request.reason.is_own_change());
        self.key.kind == Kind::Miner && asks && !self.report.is_idle
    }
}

/// Whether all nodes of a scope have reported since the operator started.
#[derive(Clone, Copy)]
pub(crate) struct Known {
    pub(crate) cluster: bool,
    pub(crate) network: bool,
}

/// A change in its scope.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Change<'a> {
    /// One of the two parts of a shared revision.
    Part(&'a str),
    /// Both together, which can fail although each of them is proven.
    Whole(&'a SharedRevision),
    OfMiners {
        network: &'a str,
        id: &'a str,
    },
}

#[derive(Default)]
struct Results<'a> {
    proofs: usize,
    best_proof: Option<Proof>,
    /// Only the first of them retries a shared change.
    failed_on: BTreeSet<&'a WorkloadKey>,
    /// The nodes that try it, and what each must show.
    canaries: Vec<(&'a WorkloadKey, Proof)>,
    /// The miners that wait for it, the best one first: without a hindrance, and with the fewest failures.
    waiting: BTreeSet<(bool, u32, &'a WorkloadKey)>,
}

/// What the nodes know of each change.
pub(crate) struct Canaries<'a> {
    results: HashMap<Change<'a>, Results<'a>>,
    now: Timestamp,
}

impl<'a> Canaries<'a> {
    pub(crate) fn new(workloads: impl Iterator<Item = Participant<'a>>, now: Timestamp) -> Self {
        let mut all = Self { results: HashMap::new(), now };
        for workload in workloads {
            all.add_shared(&workload);
            if workload.report.pod != PodState::Unwanted {
                all.add_own(&workload);
            }
        }
        all
    }

    fn of(&mut self, change: Change<'a>) -> &mut Results<'a> {
        self.results.entry(change).or_default()
    }

    fn add_proof(&mut self, change: Change<'a>, proof: Proof) {
        let results = self.of(change);
        results.proofs += 1;
        results.best_proof = results.best_proof.max(Some(proof));
    }

    fn add_shared(&mut self, &Participant { key, canary_state, granted, .. }: &Participant<'a>) {
        let (mut proven, mut tried) = (None, Vec::new());
        if let Some((shared, proof)) = &canary_state.proven {
            shared.parts().for_each(|part| self.add_proof(Change::Part(part), *proof));
            proven = Some(shared);
            tried.push(&canary_state.running);
        }
        if let Some(failed) = &canary_state.failed {
            for change in failed.changes_since(proven).map(Change::Part).chain([Change::Whole(failed)]) {
                self.of(change).failed_on.insert(key);
            }
        }
        if let Some(granted) = granted
            && granted.reason == DisruptionReason::Upgrade
            && self.now < granted.since + PERMISSION_MAX
            && canary_state.failed.as_ref() != Some(&granted.revision)
        {
            tried.push(&granted.revision);
        }
        if canary_state.is_judged {
            for part in tried.into_iter().flat_map(|shared| shared.changes_since(proven)) {
                self.of(Change::Part(part)).canaries.push((key, canary_state.required));
            }
        }
    }

    fn add_own(&mut self, workload: &Participant<'a>) {
        let (changes, network) = (&workload.canary_state.changes, &*workload.report.network);
        if let Some(id) = &changes.proven {
            self.add_proof(Change::OfMiners { network, id }, Proof::Ready);
        }
        for id in changes.failed.iter().filter(|id| workload.excused != Some(id)) {
            self.of(Change::OfMiners { network, id }).failed_on.insert(workload.key);
        }
        let Some(Wanted { id, failures, is_on_trial }) = &changes.wanted else { return };
        // The pod does not show a permission at once.
        let is_allowed = workload.granted.is_some_and(|granted| self.now < granted.since + EFFECT_MAX);
        let results = self.of(Change::OfMiners { network, id });
        if workload.is_waiting_miner() {
            results.waiting.insert((changes.is_hindered, *failures, workload.key));
        } else if (*is_on_trial || is_allowed) && !changes.is_hindered && workload.excused != Some(id) {
            results.canaries.push((workload.key, Proof::Ready));
        }
    }

    /// The shared changes that a new pod may have, if it must show this proof.
    pub(crate) fn cleared_for(&self, required: Proof) -> BTreeSet<String> {
        let proven = self.results.iter().filter(|(_, results)| results.best_proof >= Some(needed(required)));
        proven
            .filter_map(|(change, _)| if let Change::Part(part) = change { Some((*part).to_owned()) } else { None })
            .collect()
    }

    /// What speaks against the request of a node.
    pub(crate) fn wait_reason(&self, workload: &Participant<'a>, known: Known) -> Option<WaitReason> {
        let (request, canary_state) = (workload.request?, workload.canary_state);
        let mut changes = Vec::new();
        if workload.is_waiting_miner() {
            if !known.network && self.now < request.since + Policy::DEFAULT.max_delay {
                return Some((reason::ONE_AT_A_TIME, "the operator has not checked every miner yet".into()));
            }
            if !canary_state.changes.is_urgent {
                changes.push(Change::OfMiners {
                    network: &workload.report.network,
                    id: &canary_state.changes.wanted.as_ref()?.id,
                });
            }
        // A pod that has never worked has nothing to lose.
        } else if request.reason == DisruptionReason::Upgrade
            && (canary_state.proven.is_some() || canary_state.health != Health::Down)
        {
            changes.push(Change::Whole(&request.revision));
            changes.extend(request.revision.changes_since(Some(&canary_state.running)).map(Change::Part));
        }

        let (unknown, needed, mut open) = (Results::default(), needed(canary_state.required), Vec::new());
        for change in changes {
            let results = self.results.get(&change).unwrap_or(&unknown);
            let is_proven = results.best_proof >= Some(needed);
            let (holds, fix) = match change {
                Change::Whole(_) => (true, FIX_SHARED),
                Change::Part(_) => (!is_proven, FIX_SHARED),
                // The first miner may have passed only because nobody asked it.
                Change::OfMiners { .. } => (results.failed_on.len() >= results.proofs, FIX_OF_MINERS),
            };
            if holds
                && let Some(other) = results.failed_on.first()
                && *other != workload.key
            {
                return Some((reason::HELD_BACK, format!("the same change failed on {other}: {fix}")));
            }
            if !is_proven && !matches!(change, Change::Whole(_)) {
                open.push(results);
            }
        }
        if open.is_empty() {
            return None;
        }

        let may_go_first =
            (known.cluster && canary_state.health == Health::Works) || self.now >= request.since + UNFIT_WAIT;
        let message = match open.iter().find_map(|results| results.first(workload.key, needed)) {
            Some(first) if first == workload.key => return None,
            Some(first) => format!("{first} tries the change first, and this pod is updated once it works there"),
            None if !canary_state.is_judged => {
                "the change cannot be verified on this pod without the chain: another validator or miner goes first"
                    .into()
            }
            None if may_go_first => return None,
            None => "a working validator or miner tries the change first, and this pod is updated afterwards".into(),
        };
        Some((reason::AWAITING_CANARY, message))
    }
}

impl<'a> Results<'a> {
    /// Another node whose trial can bring the needed proof, or else the next miner.
    fn first(&self, own: &WorkloadKey, needed: Proof) -> Option<&'a WorkloadKey> {
        let useful = self.canaries.iter().filter(|(key, proof)| *key != own && (self.proofs == 0 || *proof >= needed));
        useful.map(|(key, _)| *key).min().or(self.waiting.first().map(|(.., key)| *key))
    }
}

/// An axon says no more about a sidecar than a ready pod does.
fn needed(required: Proof) -> Proof {
    if required == Proof::Weights { Proof::Weights } else { Proof::Ready }
}

#[cfg(test)]
mod tests;
