//! Looks up the group's members, their addresses and their trust levels.
//!
//! In a group with one owner, this information comes from the network file. With several owners it comes from the
//! charter, and the file adds what its owner knows better: the addresses within the owner's cluster, and the founder's
//! initial validators.
//!
//! Both sources take precedence over the membership in the log, because if all addresses change at once, no quorum
//! exists that could write the new addresses to the log.

use std::sync::Arc;

use sidecar_store::charter::Trust;
use sidecar_util::config::{GroupConfig, Member, SharedGroup};
use sidecar_util::{Hotkey, MemberId};
use tokio::sync::watch;

use crate::state::charter::KnownCharter;
use crate::state::rules::ParsedCharter;
use crate::types::type_config::{Membership, PeerNode};

#[derive(Clone)]
pub(crate) struct Directory {
    group: watch::Receiver<GroupConfig>,
    charter: KnownCharter,
}

impl Directory {
    pub(crate) fn new(group: watch::Receiver<GroupConfig>, charter: KnownCharter) -> Self {
        Self { group, charter }
    }

    /// Returns the charter (signed members and rules) of this group, if any. Ignores the previous group's charter,
    /// which remains in the state after a restore.
    pub(crate) fn charter(&self) -> Option<Arc<ParsedCharter>> {
        self.charter.get().filter(|charter| charter.group == self.group.borrow().cluster_id)
    }

    /// The members that belong in the group, with the addresses at which this member reaches them.
    pub(crate) fn members(&self) -> Vec<Member> {
        let Some(charter) = self.charter() else { return self.group.borrow().members.clone() };
        let members = charter.terms.members.iter();
        members.map(|member| self.resolve(&PeerNode::new(member.id, &*member.address))).collect()
    }

    /// Returns the member that a Raft node belongs to, with the member's current address.
    pub(crate) fn resolve(&self, node: &PeerNode) -> Member {
        let address = self.address_in_file(node.id()).or_else(|| {
            let charter = self.charter()?;
            Some(charter.terms.members.iter().find(|member| member.id == node.id())?.address.clone())
        });
        Member::new(node.id(), address.unwrap_or_else(|| node.address.clone()))
    }

    fn address_in_file(&self, id: MemberId) -> Option<String> {
        let group = self.group.borrow();
        let external = group.shared.external.iter().map(Member::from);
        let mut all = group.members.iter().chain(&group.shared.join).cloned().chain(external);
        all.find(|member| member.id() == id).map(|member| member.address)
    }

    /// Returns whether the network file or the charter lists a hotkey.
    pub(crate) fn contains(&self, hotkey: &Hotkey) -> bool {
        self.listed_trust(hotkey).is_some()
    }

    /// Returns the trust level of a hotkey that is listed or is part of the membership.
    pub(crate) fn trust(&self, hotkey: &Hotkey, membership: &Membership) -> Trust {
        if self.charter().is_none() && self.group.borrow().shared == SharedGroup::default() {
            return Trust::Founder;
        }
        match self.listed_trust(hotkey) {
            Some(trust) if trust > Trust::Learner => trust,
            // A current voter remains trusted as one, because the group needs it until the leader has replaced it.
            _ if membership
                .voter_ids()
                .filter_map(|id| membership.get_node(&id))
                .any(|node| node.hotkey == *hotkey) =>
            {
                Trust::Voter
            }
            _ => Trust::Learner,
        }
    }

    pub(crate) fn listed_trust(&self, hotkey: &Hotkey) -> Option<Trust> {
        let in_charter = self.charter().and_then(|charter| charter.terms.trust(hotkey));
        let group = self.group.borrow();
        let SharedGroup { external, join, .. } = &group.shared;
        let has = |members: &[Member]| members.iter().any(|member| member.hotkey == *hotkey);
        let own = has(&group.members).then_some(if join.is_empty() { Trust::Founder } else { Trust::Learner });
        let external = external.iter().filter(|member| member.hotkey == *hotkey);
        let external = external.map(|member| if member.vote { Trust::Voter } else { Trust::Learner }).max();
        in_charter.max(own).max(external).max(has(join).then_some(Trust::Founder))
    }
}
