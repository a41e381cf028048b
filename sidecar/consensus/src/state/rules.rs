//! The rules that a leader applies. They come from the charter or, if the group has one owner, from the leader's
//! network file.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sidecar_store::access::Observation;
use sidecar_store::charter::{Charter, CharterMember, Terms, Trust};
use sidecar_util::access::StoreAccess;
use sidecar_util::config::{GroupConfig, Member, NetworkConfig, Tier};
use sidecar_util::{MemberId, Tao};

/// The rules of a group, parsed from the JSON in [`Terms::rules`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rules {
    pub(crate) voters: u8,
    pub(crate) minimum_stake: Tao,
    pub(crate) tiers: Vec<Tier>,
    pub(crate) store: StoreAccess,
}

/// A charter (the signed members and rules of a group with several owners), with its rules parsed.
#[derive(Debug)]
pub(crate) struct ParsedCharter {
    signed: Charter,
    /// The parsed rules, or an error if this release cannot read them because a newer release signed the charter.
    pub(crate) rules: serde_json::Result<Rules>,
}

impl ParsedCharter {
    pub(crate) fn new(signed: Charter) -> Self {
        Self { rules: serde_json::from_str(&signed.terms.rules), signed }
    }
}

impl Deref for ParsedCharter {
    type Target = Charter;

    fn deref(&self) -> &Charter {
        &self.signed
    }
}

impl Rules {
    /// Returns the data from which roles are derived: the neurons that this member has read, combined with the
    /// founder's rules and validators. Returns `None` if this release cannot read the rules.
    pub(crate) fn observation(charter: Option<&ParsedCharter>, seen: Arc<Observation>) -> Option<Arc<Observation>> {
        let Some(charter) = charter else { return Some(seen) };
        let (Self { minimum_stake, store: access, .. }, members) =
            (charter.rules.as_ref().ok()?.clone(), charter.terms.founders().collect());
        Some(Arc::new(Observation { members, minimum_stake, access, ..Arc::unwrap_or_clone(seen) }))
    }

    /// Returns the members that must not vote, each with the reason. `seen` provides the neurons and their stakes, if
    /// this member has read the chain.
    pub(crate) fn barred(&self, charter: &Charter, seen: Option<&Observation>) -> BTreeMap<MemberId, String> {
        let without_stake = |member: &CharterMember| {
            let seen = seen.filter(|seen| seen.block > 0)?;
            match seen.neurons.iter().find(|neuron| neuron.hotkey == member.id.hotkey) {
                None => Some("is not registered on the subnet".to_owned()),
                Some(neuron) if neuron.stake < self.minimum_stake => {
                    Some(format!("has less than the minimum stake of {}", self.minimum_stake))
                }
                Some(_) => None,
            }
        };
        let members = &charter.terms.members;
        // A group needs a voter, even if no member has the minimum stake.
        let has_voter = members.iter().any(|member| member.trust > Trust::Learner && without_stake(member).is_none());
        let reason = |member: &CharterMember| match member.trust {
            Trust::Learner => Some("the founder has given it no vote".to_owned()),
            Trust::Founder if !has_voter => None,
            Trust::Voter | Trust::Founder => without_stake(member),
        };
        members.iter().filter_map(|member| Some((member.id, reason(member)?))).collect()
    }
}

/// Builds the terms of a charter (the group's members and rules) from the founder's network file.
pub(crate) fn terms(network: &NetworkConfig, group: &GroupConfig) -> Terms {
    let own = group.members.iter().map(|member| {
        let is_same = |public: &&Member| public.id() == member.id();
        let address = group.shared.addresses.iter().find(is_same).unwrap_or(member).address.clone();
        CharterMember { id: member.id(), address, trust: Trust::Founder }
    });
    let external = group.shared.external.iter().map(|external| CharterMember {
        id: Member::from(external).id(),
        address: external.address.clone(),
        trust: if external.vote { Trust::Voter } else { Trust::Learner },
    });
    let mut members: Vec<CharterMember> = own.chain(external).collect();
    members.sort_by_key(|member| member.id);
    let rules = Rules {
        voters: group.voters,
        minimum_stake: network.minimum_stake,
        tiers: network.tiers.clone(),
        store: network.store.clone(),
    };
    Terms { members, rules: serde_json::to_string(&rules).expect("the rules were read from JSON") }
}
