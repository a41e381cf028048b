//! Lets one miner of a Network try an edit or a release before the others with the same change get it. Pure.
//!
//! A failure holds the change back until its next try. That try goes to the miner with the fewest failures, so one broken machine blocks
//! no release. A miner that does not serve has nothing to lose: it changes at once, and its result holds nobody back.

use std::collections::HashMap;

use crds::v1alpha1::conditions::reason;

use crate::model::node::NodeKey;
use crate::rollout::decide::Objection;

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

pub(crate) struct Miner<'a> {
    pub(crate) key: &'a NodeKey,
    pub(crate) changes: &'a MinerChanges,
    /// Whether it serves, and asks for its change.
    pub(crate) is_waiting: bool,
    /// Whether it has just got the permission, which its pod does not show yet.
    pub(crate) is_allowed: bool,
    /// The change that it has got while it did not serve.
    pub(crate) excused: Option<&'a str>,
}

#[derive(Default)]
struct Results<'a> {
    proofs: usize,
    failed_on: Vec<&'a NodeKey>,
    on_trial: Option<&'a NodeKey>,
    /// The best one among those that wait: without a hindrance, and with the fewest failures.
    next: Option<(bool, u32, &'a NodeKey)>,
}

/// What the miners of a Network know of each change.
pub(crate) struct MinerCanaries<'a>(HashMap<&'a str, Results<'a>>);

impl<'a> MinerCanaries<'a> {
    pub(crate) fn new(miners: impl Iterator<Item = Miner<'a>>) -> Self {
        let mut all = HashMap::<&str, Results<'_>>::new();
        for Miner { key, changes, is_waiting, is_allowed, excused } in miners {
            if let Some(id) = &changes.proven {
                all.entry(id).or_default().proofs += 1;
            }
            for id in changes.failed.iter().filter(|id| excused != Some(id)) {
                all.entry(id).or_default().failed_on.push(key);
            }
            let Some(wanted) = &changes.wanted else { continue };
            let results = all.entry(&wanted.id).or_default();
            if is_waiting {
                results.next = results.next.into_iter().chain([(changes.is_hindered, wanted.failures, key)]).min();
            } else if (wanted.is_on_trial || is_allowed) && !changes.is_hindered && excused != Some(&wanted.id) {
                results.on_trial = results.on_trial.into_iter().chain([key]).min();
            }
        }
        Self(all)
    }

    /// What speaks against the change of a waiting miner.
    pub(crate) fn objection(&self, key: &NodeKey, changes: &MinerChanges) -> Option<Objection> {
        let results = self.0.get(&*changes.wanted.as_ref()?.id)?;
        if changes.is_urgent {
            return None;
        }
        // The first miner may have passed only because nobody asked it.
        if let Some(other) = results.failed_on.iter().min()
            && results.failed_on.len() >= results.proofs
        {
            let message = format!(
                "the same change failed on {other}: correct it, wait for its next try, or delete this pod to apply it anyway"
            );
            return Some((reason::HELD_BACK, message));
        }
        let first = results.on_trial.or(results.next.map(|(.., key)| key))?;
        let message = format!("{first} tries the change first, and this pod follows when that one works");
        (results.proofs == 0 && first != key).then_some((reason::AWAITING_CANARY, message))
    }
}
