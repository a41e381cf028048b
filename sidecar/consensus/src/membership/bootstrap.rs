//! Creates the Raft group. Only one member does this, and only once.
//!
//! Two groups with the same id are worse than no group. A member therefore bootstraps the group only if:
//! - the configuration names it as the bootstrap member,
//! - the operator has never seen the group,
//! - its disk is empty, and
//! - no reachable member has joined the group. Unreachable members are retried for a while.
//!
//! Each bootstrap generates a random number, the incarnation, which all members store on disk. If the bootstrap member
//! loses its disk before the operator has seen the group, it may create a second group. The incarnations then differ,
//! so the members of the two groups reject each other.
//!
//! All other members wait until the leader adds them.

use std::sync::Arc;

use futures::future::join_all;
use sidecar_util::config::{GroupConfig, Member};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::rpc::network::Link;
use crate::rpc::wire::Hello;
use crate::storage::disk::random_id;
use crate::storage::state_machine::Raft;
use crate::types::type_config::PeerNode;

/// Bootstraps the group, or waits until the leader adds this member.
pub(crate) struct BootstrapTask {
    pub(crate) raft: Raft,
    pub(crate) link: Arc<Link>,
    pub(crate) group: watch::Receiver<GroupConfig>,
}

/// What the other members know about the group.
#[derive(Debug, PartialEq, Eq)]
enum GroupLookup {
    /// At least one member has joined the group.
    Exists,
    /// All members replied, and none has joined the group.
    Absent,
    /// Some members did not reply, and none of the others has joined the group. Contains the number of silent members.
    Unknown(usize),
}

impl BootstrapTask {
    /// Runs until this member is part of the group.
    pub(crate) async fn run(mut self) {
        let mut started = None;
        while let Ok(false) = self.raft.is_initialized().await {
            let group = self.group.borrow_and_update().clone();
            if self.may_bootstrap(&group) {
                let started = *started.get_or_insert_with(Instant::now);
                self.bootstrap_if_absent(&group, started).await;
            } else {
                started = None;
            }
            tokio::select! {
                Ok(()) = self.group.changed() => {}
                () = tokio::time::sleep(self.link.timing.membership_interval()) => {}
            }
        }
    }

    fn may_bootstrap(&self, group: &GroupConfig) -> bool {
        let me = self.link.disk.identity();
        let is_named = group.is_bootstrapped_by(self.link.me);
        // A disk that has stored a leader's incarnation belongs to that leader's group, even if it has no log entry
        // yet.
        is_named && (me.incarnation == 0 || me.bootstrapped_here)
    }

    async fn bootstrap_if_absent(&self, group: &GroupConfig, started: Instant) {
        let others: Vec<&Member> = group.members.iter().filter(|member| member.id() != self.link.me).collect();
        let replies = join_all(others.iter().map(|member| self.link.hello(member))).await;
        match lookup(&replies) {
            GroupLookup::Exists => {
                tracing::info!("the group already exists: waiting for the leader to add this member");
            }
            GroupLookup::Absent => self.bootstrap(group).await,
            GroupLookup::Unknown(silent) if started.elapsed() >= self.link.timing.bootstrap_timeout() => {
                tracing::warn!(silent, "bootstrapping the group although some members do not reply");
                self.bootstrap(group).await;
            }
            GroupLookup::Unknown(silent) => tracing::debug!(silent, "some members do not reply: retrying"),
        }
    }

    async fn bootstrap(&self, group: &GroupConfig) {
        let identity = self.link.disk.identity();
        let incarnation = if identity.incarnation == 0 { random_id() } else { identity.incarnation };
        match self.link.disk.bind(incarnation, true).await {
            Ok(true) => {}
            // A leader has added this member in the meantime.
            Ok(false) => return,
            Err(error) => {
                tracing::error!(%error, "cannot bootstrap the group: writing to disk failed");
                return;
            }
        }
        let node = PeerNode::listed(self.link.me, &group.members);
        match self.raft.initialize(std::collections::BTreeMap::from([(identity.node_id, node)])).await {
            Ok(()) => {
                tracing::info!(cluster_id = %identity.cluster_id, node_id = identity.node_id, "group bootstrapped");
                // The only voter can start an election immediately, because there is no earlier leader whose lease must
                // expire.
                let _ = self.raft.trigger().elect(false).await;
            }
            Err(error) => tracing::info!(%error, "the group was not bootstrapped"),
        }
    }
}

fn lookup(replies: &[Option<Hello>]) -> GroupLookup {
    let silent = replies.iter().filter(|reply| reply.is_none()).count();
    let has_joined = |hello: &Hello| hello.initialized || hello.incarnation != 0;
    if replies.iter().flatten().any(has_joined) {
        GroupLookup::Exists
    } else if silent == 0 {
        GroupLookup::Absent
    } else {
        GroupLookup::Unknown(silent)
    }
}

#[cfg(test)]
mod tests {
    use sidecar_util::Hotkey;
    use sidecar_util::config::TimingProfile;

    use super::*;

    fn hello(incarnation: u64, initialized: bool) -> Hello {
        let hotkey = Hotkey::from([1; 32]);
        Hello {
            hotkey,
            node_id: 1,
            incarnation,
            initialized,
            timing: TimingProfile::Test,
            details: crate::rpc::wire::Details::default(),
        }
    }

    #[test]
    fn group_exists_if_one_member_has_joined_it() {
        assert_eq!(lookup(&[Some(hello(0, false)), None, Some(hello(7, true))]), GroupLookup::Exists);
        assert_eq!(lookup(&[Some(hello(7, false))]), GroupLookup::Exists, "joined, but without a log entry yet");
        assert_eq!(lookup(&[Some(hello(0, false)), None]), GroupLookup::Unknown(1));
        assert_eq!(lookup(&[Some(hello(0, false))]), GroupLookup::Absent);
        assert_eq!(lookup(&[]), GroupLookup::Absent, "the group has one member");
    }
}
