//! Lets one workload, the *canary*, try a change before the others receive it. If the canary fails, the others are held
//! back. This module has no I/O.
//!
//! A change is *proven* once a pod has worked with it. The *proof* is the evidence for that, from weakest to strongest:
//! readiness, a responding axon, or weights. There are two kinds of [`Change`]:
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

/// How long a workload that is not working waits for a healthy workload to try a change first. If the broken workload
/// went first, its existing failure would be blamed on the change.
const UNFIT_WAIT: Duration = Duration::from_mins(5);
/// How long a workload counts as trying a Network or sidecar change after it was allowed to restart for that change,
/// even if it has no pod to roll back to.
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
    /// The shared revision (Network settings and sidecar image) of the current pod.
    pub(crate) running: SharedRevision,
    /// The shared revision of the last working pod, and the proof that this pod gave.
    pub(crate) proven: Option<(SharedRevision, Proof)>,
    /// The last shared revision that failed on this workload.
    pub(crate) failed: Option<SharedRevision>,
    /// The evidence that a changed pod of this workload must give to count as working: readiness, a responding axon or
    /// weights.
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
    /// Ids of the changes that were rolled back on this miner.
    pub(crate) failed: Vec<String>,
    /// The change that produced the miner's working pod.
    pub(crate) proven: Option<String>,
    /// Whether the user has asked for the change with `kubectl mycelium update`, so that it does not wait for another
    /// miner to try it.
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
    /// The last disruption request that was granted, with the time of the decision.
    pub(crate) granted: Option<&'a DisruptionRequest>,
    /// Id of a change that the miner received while it was not serving. A failure of that change here does not block
    /// other miners.
    pub(crate) excused: Option<&'a str>,
}

impl<'a> Participant<'a> {
    /// Returns whether this is a serving miner that is waiting to apply an edit or a release.
    fn is_waiting_miner(&self) -> bool {
        let wants_own_change = self.request.is_some_and(|request| request.reason.is_own_change());
        self.key.kind == Kind::Miner && wants_own_change && !self.report.is_idle
    }

    /// Returns the changes in `request` that may have to be tried on another workload before this workload receives
    /// them.
    fn changes_to_check(&self, request: &'a DisruptionRequest) -> Vec<Change<'a>> {
        let state = self.canary_state;
        let mut changes = Vec::new();

        if self.is_waiting_miner() {
            if !state.changes.is_urgent
                && let Some(wanted) = &state.changes.wanted
            {
                changes.push(Change::OfMiners { network: &self.report.network, id: &wanted.id });
            }
            return changes;
        }

        // A pod that has never worked has nothing to lose.
        let has_never_worked = state.proven.is_none() && state.health == Health::Down;
        if request.reason == DisruptionReason::Upgrade && !has_never_worked {
            changes.push(Change::Whole(&request.revision));
            changes.extend(request.revision.changes_since(Some(&state.running)).map(Change::Part));
        }
        changes
    }
}

/// Whether all workloads of the cluster, and all workloads of one Network, have reported their state since the operator
/// started.
#[derive(Clone, Copy)]
pub(crate) struct Known {
    pub(crate) cluster: bool,
    pub(crate) network: bool,
}

/// A change, together with the scope in which its results count.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Change<'a> {
    /// One of the two parts of a shared revision: the hash of the settings, or the sidecar image.
    Part(&'a str),
    /// Both parts together. The combination can fail even if each part is proven.
    Whole(&'a SharedRevision),
    /// An edit or a release of the miners of one Network.
    OfMiners { network: &'a str, id: &'a str },
}

/// The results of one change across all workloads.
#[derive(Default)]
struct Results<'a> {
    /// Number of workloads on which the change has worked.
    proofs: usize,
    /// The strongest evidence from any workload that the change works.
    best_proof: Option<Proof>,
    /// The workloads on which the change failed. Only the first of them retries a Network or sidecar change.
    failed_on: BTreeSet<&'a WorkloadKey>,
    /// The workloads that are trying the change, with the proof that each must give.
    canaries: Vec<(&'a WorkloadKey, Proof)>,
    /// The miners that are waiting for the change, with the best canary first: miners whose trial has a deadline (see
    /// [`MinerChanges::is_hindered`]), then those with the fewest failures.
    waiting: BTreeSet<(bool, u32, &'a WorkloadKey)>,
}

/// The results of each change across all workloads.
pub(crate) struct Canaries<'a> {
    results: HashMap<Change<'a>, Results<'a>>,
    now: Timestamp,
}

impl<'a> Canaries<'a> {
    pub(crate) fn new(workloads: impl Iterator<Item = Participant<'a>>, now: Timestamp) -> Self {
        let mut canaries = Self { results: HashMap::new(), now };
        for workload in workloads {
            canaries.add_shared_changes(&workload);
            if workload.report.pod != PodState::Unwanted {
                canaries.add_miner_changes(&workload);
            }
        }
        canaries
    }

    fn results_mut(&mut self, change: Change<'a>) -> &mut Results<'a> {
        self.results.entry(change).or_default()
    }

    fn add_proof(&mut self, change: Change<'a>, proof: Proof) {
        let results = self.results_mut(change);
        results.proofs += 1;
        if results.best_proof.is_none_or(|best| proof > best) {
            results.best_proof = Some(proof);
        }
    }

    /// Records which shared changes have worked on a workload, which have failed, and which it is trying now.
    fn add_shared_changes(&mut self, &Participant { key, canary_state, granted, .. }: &Participant<'a>) {
        let mut proven = None;
        let mut tried = Vec::new();
        if let Some((shared, proof)) = &canary_state.proven {
            for part in shared.parts() {
                self.add_proof(Change::Part(part), *proof);
            }
            proven = Some(shared);
            tried.push(&canary_state.running);
        }

        if let Some(failed) = &canary_state.failed {
            for part in failed.changes_since(proven) {
                self.results_mut(Change::Part(part)).failed_on.insert(key);
            }
            self.results_mut(Change::Whole(failed)).failed_on.insert(key);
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
                self.results_mut(Change::Part(part)).canaries.push((key, canary_state.required));
            }
        }
    }

    /// Records which edits and releases have worked on a miner, which have failed, and which it is waiting for or
    /// trying now.
    fn add_miner_changes(&mut self, workload: &Participant<'a>) {
        let changes = &workload.canary_state.changes;
        let network = workload.report.network.as_str();
        if let Some(id) = &changes.proven {
            self.add_proof(Change::OfMiners { network, id }, Proof::Ready);
        }

        for id in &changes.failed {
            if workload.excused != Some(id.as_str()) {
                self.results_mut(Change::OfMiners { network, id }).failed_on.insert(workload.key);
            }
        }

        let Some(Wanted { id, failures, is_on_trial }) = &changes.wanted else { return };
        // A granted request takes a moment to become visible in the pod.
        let was_just_granted = workload.granted.is_some_and(|granted| self.now < granted.since + EFFECT_MAX);
        let is_trying = *is_on_trial || was_just_granted;
        let is_excused = workload.excused == Some(id.as_str());
        let results = self.results_mut(Change::OfMiners { network, id });
        if workload.is_waiting_miner() {
            results.waiting.insert((changes.is_hindered, *failures, workload.key));
        } else if is_trying && !changes.is_hindered && !is_excused {
            results.canaries.push((workload.key, Proof::Ready));
        }
    }

    /// Returns the settings hashes and sidecar images that have worked on some workload, with evidence that is strong
    /// enough for a new pod that must give the `required` proof.
    pub(crate) fn cleared_for(&self, required: Proof) -> BTreeSet<String> {
        let needed = needed_proof(required);
        let proven = self.results.iter().filter(|(_, results)| results.is_proven(needed));
        proven
            .filter_map(|(change, _)| if let Change::Part(part) = change { Some((*part).to_owned()) } else { None })
            .collect()
    }

    /// Returns why a workload's disruption request must wait for a canary, or `None` if it does not have to.
    ///
    /// The first rule that applies decides:
    ///
    /// 1. After the operator starts, a serving miner waits for a limited time until its whole Network has reported.
    /// 2. The workload is held back if one of its changes has failed on another workload.
    /// 3. It does not wait if all its changes are proven.
    /// 4. It waits if another workload is the canary, or is next in line. It does not wait if it is next itself.
    /// 5. It becomes the canary if its trial can reach a result. It first waits for `UNFIT_WAIT` unless it is working
    ///    and all workloads have reported.
    pub(crate) fn wait_reason(&self, workload: &Participant<'a>, known: Known) -> Option<WaitReason> {
        let request = workload.request?;
        let canary_state = workload.canary_state;
        if workload.is_waiting_miner() && !known.network && self.now < request.since + Policy::DEFAULT.max_delay {
            return Some((reason::ONE_AT_A_TIME, "the operator has not checked every miner yet".into()));
        }

        let no_results = Results::default();
        let needed = needed_proof(canary_state.required);
        let mut unproven = Vec::new();
        for change in workload.changes_to_check(request) {
            let results = self.results.get(&change).unwrap_or(&no_results);
            let is_proven = results.is_proven(needed);
            let (failure_holds_back, fix) = match change {
                Change::Whole(_) => (true, FIX_SHARED),
                Change::Part(_) => (!is_proven, FIX_SHARED),
                // One success is not enough, because the first miner may have passed without receiving any requests.
                Change::OfMiners { .. } => (results.failed_on.len() >= results.proofs, FIX_OF_MINERS),
            };
            if failure_holds_back
                && let Some(other) = results.failed_on.first()
                && *other != workload.key
            {
                return Some((reason::HELD_BACK, format!("the same change failed on {other}: {fix}")));
            }
            if !is_proven && !matches!(change, Change::Whole(_)) {
                unproven.push(results);
            }
        }
        if unproven.is_empty() {
            return None;
        }

        let is_good_canary = known.cluster && canary_state.health == Health::Works;
        let may_go_first = is_good_canary || self.now >= request.since + UNFIT_WAIT;
        let message = match unproven.iter().find_map(|results| results.first_to_try(workload.key, needed)) {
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
    /// Returns whether the change has worked on any workload, with at least the `needed` proof.
    fn is_proven(&self, needed: Proof) -> bool {
        self.best_proof.is_some_and(|best| best >= needed)
    }

    /// Returns the workload that tries the change first: one other than `own` that is already trying it, or else the
    /// next waiting miner. Once the change has worked anywhere, a workload that is trying it only counts if its trial
    /// can give the `needed` proof.
    fn first_to_try(&self, own: &WorkloadKey, needed: Proof) -> Option<&'a WorkloadKey> {
        let useful = self.canaries.iter().filter(|(key, proof)| *key != own && (self.proofs == 0 || *proof >= needed));
        if let Some(canary) = useful.map(|(key, _)| *key).min() {
            return Some(canary);
        }
        self.waiting.first().map(|(.., key)| *key)
    }
}

/// Returns the evidence with which a change must have worked elsewhere before a workload receives it. `required` is the
/// evidence that the workload's own pods must give. A responding axon says no more about a sidecar than readiness does.
fn needed_proof(required: Proof) -> Proof {
    if required == Proof::Weights { Proof::Weights } else { Proof::Ready }
}

#[cfg(test)]
mod tests;
