//! Raises the version of the replicated state, once no member can be left with a sidecar that cannot read it.

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use sidecar_util::config::Member;

use super::leader::LeaderTask;
use crate::rpc::wire::{Hello, ReplyBody, RequestBody};

/// Raises the version as far as all members allow. Returns whether the state has the newest version.
pub(super) async fn run(leader: &LeaderTask) -> bool {
    loop {
        let (version, command) = leader.replica.read_state(|state| (state.version() + 1, state.next_upgrade()));
        let Some(command) = command else { return true };
        if !is_possible(leader, version).await {
            return false;
        }
        tracing::info!(version, "upgrading the state of the group");
        if leader.propose(command).await.is_none() {
            return false;
        }
    }
}

async fn is_possible(LeaderTask { raft, link, timing, .. }: &LeaderTask, version: u16) -> bool {
    // Every sidecar that a rollback can bring back reads version 2.
    let waits_for_trials = version > 2;
    if waits_for_trials && link.trial.borrow().may_roll_back {
        return false;
    }
    let me = link.disk.identity();
    let membership = raft.server_metrics().borrow_watched().membership_config.membership().clone();
    let nodes = membership.nodes().filter(|(id, _)| **id != me.node_id);
    let nodes: Vec<Member> = nodes.map(|(_, node)| link.directory.resolve(node)).collect();
    let mut listed = link.directory.members();
    listed.retain(|member| member.id() != link.me && !nodes.contains(member));

    let replies = join_all(nodes.iter().chain(&listed).map(|member| link.hello(member))).await;
    let knows = |hello: &Option<Hello>| hello.as_ref().map(|hello| hello.details.version >= version);
    let (of_nodes, of_listed) = replies.split_at(nodes.len());
    // A listed member that has not joined and is silent may never start, so it does not block the upgrade.
    if of_nodes.iter().any(|hello| knows(hello) != Some(true))
        || of_listed.iter().any(|hello| knows(hello) == Some(false))
    {
        return false;
    }
    if !waits_for_trials {
        return true;
    }
    let ask = |member| link.call(member, 0, RequestBody::MayRollBack, timing.hello_timeout());
    join_all(nodes.iter().map(ask)).await.iter().all(|reply| matches!(reply, Ok(ReplyBody::MayRollBack(false))))
}
