//! Lets one workload, the *canary*, try a change before the others receive it. If the canary fails, the others are held
//! back. This module has no I/O.
//!
//! There are two kinds of [`Change`]:
//!
//! - **Shared settings or the sidecar image.** The scope is the whole cluster, because most Networks have only one
//!   validator. The canary is the first working workload. A failure holds back all other workloads until one of them
//!   has proven the change. A validator that sets weights accepts only weights as proof.
//! - **An edit or a release of miners.** The scope is their Network. The canary is the miner with the fewest failures,
//!   so that one broken Kubernetes node does not block a release. A failure holds back all miners until the change has
//!   worked on more of them than it has failed on.
//!
//! A miner that is not serving has nothing to lose: it changes immediately, and its result does not hold back others.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use crds::v1alpha1::Proof;
use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;

use crate::model::revision::SharedRevision;
use crate::model::workload::{Kind, WorkloadKey};
use crate::rollout::decide::{DisruptionReason, DisruptionRequest, PodState, Policy, WaitReason};
use crate::rollout::disruptions::{EFFECT_MAX, Report};

/// How long a workload that is not working leaves the first try to the others. Its own failure would be blamed on the
/// change.
const UNFIT_WAIT: Duration = Duration::from_mins(5);
/// How long a workload counts as the canary after its request was granted, even if it has no pod to roll back to.
const PERMISSION_MAX: Duration = Duration::from_mins(15);
const FIX_SHARED: &str = "correct the Network or the sidecar's image";
const FIX_OF_MINERS: &str = "correct it, wait for the retry, or delete this pod to apply it anyway";

/// The current health of a workload's pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Health {
    #[default]
    Down,
    /// The pod is ready, but is not known to be setting weights or serving.
    Idle,
    Works,
}

/// The state of a workload that the choice of a canary is based on.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct CanaryState {
    /// The shared revision of the current pod.
    pub(crate) running: SharedRevision,
    /// The shared revision of the last working pod, and the proof that this pod gave.
    pub(crate) proven: Option<(SharedRevision, Proof)>,
    /// The last shared revision that failed on this workload.
    pub(crate) failed: Option<SharedRevision>,
    /// The proof that a changed pod of this workload must give.
    pub(crate) required: Proof,
    /// Whether a trial can reach a result: the operator can read the chain, and the workload is not paused.
    pub(crate) is_judged: bool,
    pub(crate) health: Health,
    pub(crate) changes: MinerChanges,
}

/// A miner's edits and releases, identified by their ids.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct MinerChanges {
    pub(crate) wanted: Option<Wanted>,
    /// The changes that are rolled back.
    pub(crate) failed: Vec<String>,
    /// The change that produced the miner's working pod.
    pub(crate) proven: Option<String>,
    /// Whether the user has asked for the change with `update`.
    pub(crate) is_urgent: bool,
    /// Whether the miner's trial currently has no deadline, for example because the hotkey is not registered.
    pub(crate) is_hindered: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Wanted {
    pub(crate) id: String,
    pub(crate) failures: u32,
    /// Whether the pod has the change, or is being replaced.
    pub(crate) is_on_trial: bool,
}

/// A workload that takes part in the choice of a canary.
pub(crate) struct Participant<'a> {
    pub(crate) key: &'a WorkloadKey,
    pub(crate) report: &'a Report,
    pub(crate) canary_state: &'a CanaryState,
    pub(crate) request: Option<&'a DisruptionRequest>,
    /// The last request that was granted, with the time of the decision.
    pub(crate) granted: Option<&'a DisruptionRequest>,
    /// A change that the miner received while it was not serving. Its result does not hold back other miners.
    pub(crate) excused: Option<&'a str>,
}

impl Participant<'_> {
    /// Returns whether this is a serving miner that is waiting to apply an edit or a release.
    fn is_waiting_miner(&self) -> bool {
        let asks = self.request.is_some_and(|request| request.reason.is_own_change());
        self.key.kind == Kind::Miner && asks && !self.report.is_idle
    }
}

/// Whether all workloads in each scope have reported since the operator started.
#[derive(Clone, Copy)]
pub(crate) struct Known {
    pub(crate) cluster: bool,
    pub(crate) network: bool,
}

/// A change, together with the scope in which its results count.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Change<'a> {
    /// One of the two parts of a shared revision.
    Part(&'a str),
    /// Both parts together. The combination can fail even if each part is proven.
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
    /// The workloads on which the change failed. Only the first of them retries a shared change.
    failed_on: BTreeSet<&'a WorkloadKey>,
    /// The workloads that are trying the change, with the proof that each must give.
    canaries: Vec<(&'a WorkloadKey, Proof)>,
    /// The miners that are waiting for the change, with the best canary first: no hindrance, then the fewest failures.
    waiting: BTreeSet<(bool, u32, &'a WorkloadKey)>,
}

/// The results of each change across all workloads.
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
        // A granted request takes a moment to become visible in the pod.
        let is_allowed = workload.granted.is_some_and(|granted| self.now < granted.since + EFFECT_MAX);
        let results = self.of(Change::OfMiners { network, id });
        if workload.is_waiting_miner() {
            results.waiting.insert((changes.is_hindered, *failures, workload.key));
        } else if (*is_on_trial || is_allowed) && !changes.is_hindered && workload.excused != Some(id) {
            results.canaries.push((workload.key, Proof::Ready));
        }
    }

    /// Returns the shared changes that are proven well enough for a new pod that must give the `required` proof.
    pub(crate) fn cleared_for(&self, required: Proof) -> BTreeSet<String> {
        let proven = self.results.iter().filter(|(_, results)| results.best_proof >= Some(needed(required)));
        proven
            .filter_map(|(change, _)| if let Change::Part(part) = change { Some((*part).to_owned()) } else { None })
            .collect()
    }

    /// Returns why a workload's request must wait for a canary, or `None` if it does not have to.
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
                // One success is not enough, because the first miner may have passed without receiving any requests.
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
    /// Returns the workload that goes first: another canary whose trial can give the needed proof, or else the next
    /// waiting miner.
    fn first(&self, own: &WorkloadKey, needed: Proof) -> Option<&'a WorkloadKey> {
        let useful = self.canaries.iter().filter(|(key, proof)| *key != own && (self.proofs == 0 || *proof >= needed));
        useful.map(|(key, _)| *key).min().or(self.waiting.first().map(|(.., key)| *key))
    }
}

/// Returns the proof that a canary must give. A responding axon says no more about a sidecar than readiness does.
fn needed(required: Proof) -> Proof {
    if required == Proof::Weights { Proof::Weights } else { Proof::Ready }
}

#[cfg(test)]
mod tests;
