//! Lets one node of the cluster try a shared change before the others get it. Pure.
//!
//! Most Networks have one validator, so the order within a Network protects nothing. A *change* is one of the two parts of a
//! shared revision: the settings, or the sidecar's image. It is proven when the last working pod of some node has it. For a
//! validator that sets weights, only weights are a proof.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use crds::v1alpha1::Proof;
use crds::v1alpha1::conditions::reason;
use jiff::Timestamp;

use crate::model::node::NodeKey;
use crate::model::revision::SharedRevision;
use crate::rollout::decide::{DisruptionReason, DisruptionRequest, Objection};
use crate::rollout::miners::MinerChanges;

/// A node that does not work now would blame the change. It leaves the first try to the others for this long.
const UNFIT_WAIT: Duration = Duration::from_mins(5);
/// A node counts as the canary for this long after its permission, even if it has no pod to go back to.
const PERMISSION_MAX: Duration = Duration::from_mins(15);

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
pub(crate) struct Standing {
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

/// A node, and its last request that was granted, with the time of the decision.
pub(crate) type Candidate<'a> = (&'a NodeKey, &'a Standing, Option<&'a DisruptionRequest>);

#[derive(Default)]
struct Change<'a> {
    proof: Option<Proof>,
    failed_on: Option<&'a NodeKey>,
    /// The nodes that try it, and what each must show.
    canaries: Vec<(&'a NodeKey, Proof)>,
}

/// What the cluster knows of each change.
pub(crate) struct Canaries<'a> {
    changes: HashMap<&'a str, Change<'a>>,
    /// Whole revisions that have failed. Of several nodes, the first one is named here, and only that one retries them.
    failed: HashMap<&'a SharedRevision, &'a NodeKey>,
    /// Whether all nodes have reported since the operator started.
    is_complete: bool,
    now: Timestamp,
}

impl<'a> Canaries<'a> {
    pub(crate) fn new(nodes: impl Iterator<Item = Candidate<'a>>, is_complete: bool, now: Timestamp) -> Self {
        let mut all = Self { changes: HashMap::new(), failed: HashMap::new(), is_complete, now };
        for (key, node, granted) in nodes {
            let (proven, proof) = node.proven.as_ref().map(|(shared, proof)| (shared, *proof)).unzip();
            for part in proven.into_iter().flat_map(SharedRevision::parts) {
                let change = all.changes.entry(part).or_default();
                change.proof = change.proof.max(proof);
            }
            if let Some(failed) = &node.failed {
                all.failed.entry(failed).and_modify(|first| *first = key.min(first)).or_insert(key);
                for part in failed.changes_since(proven) {
                    let first = all.changes.entry(part).or_default().failed_on.get_or_insert(key);
                    *first = key.min(first);
                }
            }
            let granted = granted.filter(|granted| {
                let is_recent = now < granted.since + PERMISSION_MAX;
                granted.reason == DisruptionReason::Upgrade
                    && is_recent
                    && node.failed.as_ref() != Some(&granted.revision)
            });
            let running = proof.is_some().then_some(&node.running);
            let tried = granted.map(|granted| &granted.revision).into_iter().chain(running).filter(|_| node.is_judged);
            for part in tried.flat_map(|shared| shared.changes_since(proven)) {
                all.changes.entry(part).or_default().canaries.push((key, node.required));
            }
        }
        all
    }

    /// The changes that a new pod of the node may have.
    pub(crate) fn cleared_for(&self, node: &Standing) -> BTreeSet<String> {
        let cleared = self.changes.iter().filter(|(_, change)| change.proof >= Some(needed(node)));
        cleared.map(|(part, _)| (*part).to_owned()).collect()
    }

    /// What speaks against the request.
    pub(crate) fn objection(&self, key: &NodeKey, node: &Standing, request: &DisruptionRequest) -> Option<Objection> {
        // A pod that has never worked has nothing to lose.
        if request.reason != DisruptionReason::Upgrade || (node.proven.is_none() && node.health == Health::Down) {
            return None;
        }
        let held_back = |other: &NodeKey| {
            let message = format!("the same change failed on {other}: correct the Network or the sidecar's image");
            (reason::HELD_BACK, message)
        };
        if let Some(other) = self.failed.get(&request.revision).filter(|other| **other != key) {
            return Some(held_back(other));
        }
        let (unknown, needed) = (Change::default(), needed(node));
        let all =
            request.revision.changes_since(Some(&node.running)).map(|part| self.changes.get(part).unwrap_or(&unknown));
        let open: Vec<&Change<'_>> = all.filter(|change| change.proof < Some(needed)).collect();
        if open.is_empty() {
            return None;
        }
        if let Some(other) = open.iter().find_map(|change| change.failed_on.filter(|other| *other != key)) {
            return Some(held_back(other));
        }
        let canary = open.iter().find_map(|change| {
            change.canaries.iter().find(|(other, proof)| *other != key && (change.proof.is_none() || *proof >= needed))
        });
        let message = match canary {
            Some((other, _)) => format!("{other} tries the change first, and this pod follows when that one works"),
            None if !node.is_judged => {
                "the change cannot prove itself here without the chain: another node goes first".into()
            }
            None if (self.is_complete && node.health == Health::Works) || self.now >= request.since + UNFIT_WAIT => {
                return None;
            }
            None => "a node that works tries the change first, and this pod follows".into(),
        };
        Some((reason::AWAITING_CANARY, message))
    }
}

/// An axon says no more about a sidecar than a ready pod does.
fn needed(node: &Standing) -> Proof {
    if node.required == Proof::Weights { Proof::Weights } else { Proof::Ready }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::key;

    const OLD: &str = "m1 sidecar:1";
    const NEW: &str = "m1 sidecar:2";

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn node(shared: &str, proof: Proof) -> Standing {
        let proven = Some((shared.into(), proof));
        Standing {
            running: shared.into(),
            proven,
            failed: None,
            required: proof,
            is_judged: true,
            health: Health::Works,
            changes: MinerChanges::default(),
        }
    }

    fn upgrade() -> DisruptionRequest {
        DisruptionRequest { reason: DisruptionReason::Upgrade, revision: NEW.into(), since: at(0) }
    }

    /// The answer to `own` at a time, beside one other node.
    fn answer(own: &Standing, other: &Standing, granted: Option<&DisruptionRequest>, second: i64) -> &'static str {
        let keys = [key(), NodeKey { name: "other".into(), ..key() }];
        let canaries = Canaries::new([(&keys[0], own, None), (&keys[1], other, granted)].into_iter(), true, at(second));
        canaries.objection(&keys[0], own, &upgrade()).map_or("Go", |(reason, _)| reason)
    }

    #[test]
    fn one_node_goes_first_and_the_others_follow_its_result() {
        let old = node(OLD, Proof::Weights);
        assert_eq!(answer(&old, &old, None, 0), "Go");
        assert_eq!(answer(&old, &old, Some(&upgrade()), 1), "AwaitingCanary", "its pod shows nothing yet");
        // The other Network has other settings.
        let other = node("m7 sidecar:1", Proof::Weights);
        let trying = Standing { running: "m7 sidecar:2".into(), ..other.clone() };
        assert_eq!(answer(&old, &trying, None, 9000), "AwaitingCanary");
        assert_eq!(answer(&old, &Standing { is_judged: false, ..trying }, None, 9000), "Go", "it would never finish");
        assert_eq!(answer(&old, &Standing { failed: Some("m7 sidecar:2".into()), ..other }, None, 9000), "HeldBack");
        assert_eq!(answer(&old, &node("m7 sidecar:2", Proof::Weights), None, 9000), "Go");
    }

    #[test]
    fn only_weights_convince_a_validator_that_sets_weights() {
        let (own, miner) = (node(OLD, Proof::Weights), node(NEW, Proof::Axon));
        let canaries = |other| Canaries::new([(&*Box::leak(Box::new(key())), other, None)].into_iter(), true, at(0));
        assert!(!canaries(&miner).cleared_for(&own).contains("sidecar:2"));
        assert!(canaries(&miner).cleared_for(&node(OLD, Proof::Axon)).contains("sidecar:2"));
    }

    #[test]
    fn a_node_that_does_not_work_is_the_last_choice_for_the_first_try() {
        let old = node(OLD, Proof::Weights);
        let idle = Standing { health: Health::Idle, ..old.clone() };
        assert_eq!([answer(&idle, &old, None, 299), answer(&idle, &old, None, 300)], ["AwaitingCanary", "Go"]);
        assert_eq!(answer(&Standing { is_judged: false, ..old.clone() }, &old, None, 9000), "AwaitingCanary");
        let unproven = |health| answer(&Standing { proven: None, health, ..old.clone() }, &old, Some(&upgrade()), 0);
        assert_eq!([Health::Down, Health::Idle].map(unproven), ["Go", "AwaitingCanary"]);
    }
}
