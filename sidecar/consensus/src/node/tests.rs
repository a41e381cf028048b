//! Tests that need access to a member's internals. `tests/cluster` tests whole groups.

use std::collections::BTreeMap;

use openraft::{ChangeMembers, EntryPayload};
use sidecar_store::charter::{Charter, CharterMember, Terms, Trust};
use sidecar_util::config::{Member, TimingProfile};
use sidecar_util::http::GroupRole;
use tempfile::TempDir;
use tokio::time::Instant;

use super::*;
use crate::fake::{FakeNetwork, put};
use crate::rpc::messages::Appended;
use crate::rpc::wire::{PeerRefusal, ReplyBody, RequestBody};
use crate::types::proposal::Proposal;
use crate::types::type_config::{AppendRequest, Entry, LogId, Vote, VoteRequest, VoteResponse};

struct Group {
    network: FakeNetwork,
    list: watch::Sender<GroupConfig>,
    members: BTreeMap<u8, (TempDir, ConsensusManager)>,
}

fn hotkey(seed: u8) -> Hotkey {
    Hotkey::from([seed; 32])
}

/// A group of three voters.
async fn formed() -> Group {
    formed_with(TimingProfile::Test).await
}

async fn formed_with(timing: TimingProfile) -> Group {
    let member = |seed: u8| Member::new(hotkey(seed), format!("{seed}:1"));
    let list = GroupConfig {
        cluster_id: "test".into(),
        shared: <_>::default(),
        bootstrap_member: hotkey(1),
        bootstrapped: false,
        previous: Vec::new(),
        voters: 3,
        timing,
        members: (1..=3).map(member).collect(),
    };
    let list = watch::Sender::new(list);
    let network = FakeNetwork::with_paused_clock();
    let mut members = BTreeMap::new();
    for seed in 1..=3 {
        let dir = tempfile::tempdir().unwrap();
        let config = ConsensusConfig::new(dir.path().join("group"), hotkey(seed));
        let transport = network.transport(hotkey(seed));
        let consensus = ConsensusManager::start(config, transport, list.subscribe()).await.unwrap();
        network.open(&member(seed), consensus.clone());
        members.insert(seed, (dir, consensus));
    }
    let group = Group { network, list, members };
    group.until(|group| (1..=3).all(|seed| group.status(seed).voters.len() == 3)).await;
    group
}

impl Group {
    fn get(&self, seed: u8) -> &Inner {
        &self.members[&seed].1.inner
    }

    fn status(&self, seed: u8) -> GroupStatus {
        self.get(seed).status()
    }

    async fn until(&self, is_so: impl Fn(&Self) -> bool) {
        let deadline = Instant::now() + Duration::from_mins(1);
        while !is_so(self) {
            assert!(Instant::now() < deadline, "timeout");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn leader_and_followers(&self) -> (u8, [u8; 2]) {
        let leads = |group: &Self, seed| group.status(seed).role == GroupRole::Leader;
        self.until(|group| (1..=3).any(|seed| leads(group, seed))).await;
        let leader = (1..=3).find(|seed| leads(self, *seed)).unwrap();
        let mut followers = (1..=3).filter(|seed| *seed != leader);
        (leader, [followers.next().unwrap(), followers.next().unwrap()])
    }

    async fn end(self) {
        for (_, consensus) in self.members.values() {
            consensus.shutdown().await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn leader_refuses_what_a_member_of_another_owner_must_not_propose() {
    let group = formed().await;
    let (leader, [follower, _]) = group.leader_and_followers().await;
    let member = |seed| {
        let trust = if seed == follower { Trust::Voter } else { Trust::Founder };
        CharterMember { id: hotkey(seed).into(), address: format!("{seed}:1"), trust }
    };
    let terms = Terms { members: (1..=3).map(member).collect(), rules: "{}".into() };
    let charter = Charter { group: "test".into(), serial: 1, terms, signer: hotkey(leader), signature: Vec::new() };
    group.list.send_modify(|list| list.members.retain(|member| member.hotkey != hotkey(follower)));
    let (leader, from) = (group.get(leader), group.get(follower));
    leader.replica.charter.learn(Some(&charter));

    let commands = [
        Command::ReplaceAccess(access::AccessTable::default()),
        Command::SetAlarm { node_id: leader.node_id, is_full: true },
        Command::Restore { block: Vec::new() },
        Command::QueueRestart { node_id: from.node_id, is_wanted: false },
    ];
    let proposals = (1..).zip(&commands).map(|(id, command)| Proposal::new(id, command)).collect();
    let refused = leader.append_all((Some(from.id.hotkey), from.node_id), leader.followed().unwrap(), proposals).await;
    assert_eq!(refused, [1, 2, 3]);
    group.end().await;
}

/// A vote request for the next term with an up-to-date log, which claims that the leader has handed over.
async fn forged_campaign(node: &Inner) -> VoteRequest {
    let last_log_id = node.raft.with_raft_state(|state| state.log_ids.last().copied()).await.unwrap();
    let vote = Vote::new(node.term() + 1, node.node_id);
    let leader = node.raft.server_metrics().borrow_watched().vote;
    VoteRequest { leadership_transfer_from: Some(leader), ..VoteRequest::new(vote, last_log_id) }
}

async fn request_vote(voter: &Inner, from: &Inner, vote: VoteRequest) -> VoteResponse {
    let me = from.link().unwrap().disk.identity();
    let request = PeerRequest {
        cluster_id: me.cluster_id,
        incarnation: me.incarnation,
        from: me.node_id,
        to: voter.node_id,
        body: RequestBody::Vote(vote.into()),
        faults: None,
    };
    match voter.handle(request, Some(me.hotkey)).await {
        Ok(ReplyBody::Vote(response)) => response,
        other => panic!("unexpected reply {other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn forged_hand_over_does_not_depose_the_leader() {
    let group = formed().await;
    let (leader, [attacker, voter]) = group.leader_and_followers().await;
    let term = group.status(leader).term;
    let campaign = forged_campaign(group.get(attacker)).await;
    for seed in [leader, voter] {
        let response = request_vote(group.get(seed), group.get(attacker), campaign.clone()).await;
        assert!(!response.vote_granted, "member {seed} voted against a healthy leader");
    }
    assert_eq!((group.status(leader).role, group.status(leader).term), (GroupRole::Leader, term));
    // openraft itself trusts the claim. Without the check in `guard`, the attack would succeed.
    let deadline = Instant::now() + Duration::from_mins(1);
    loop {
        let campaign = forged_campaign(group.get(attacker)).await;
        if group.get(voter).raft.vote(campaign).await.unwrap().vote_granted {
            break;
        }
        assert!(Instant::now() < deadline, "openraft now checks the claim itself: remove the check in `guard`");
    }
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn entries_of_a_member_that_was_not_elected_replace_no_committed_ones() {
    let group = formed().await;
    let (leader, [attacker, victim]) = group.leader_and_followers().await;
    group.members[&leader].1.execute(put("a", "1")).await.unwrap().unwrap();
    group.until(|group| group.status(victim).keys == 1).await;
    let (me, victim) = (group.get(attacker).link().unwrap().disk.identity(), group.get(victim));
    let log = victim.link().unwrap();
    let committed = log.disk.log.committed().unwrap().unwrap();
    let previous = log.disk.log.read(committed.index - 1, committed.index, 0).unwrap()[0].log_id;
    let vote = Vote::new_committed(victim.term() + 1, me.node_id);
    let forged = Entry { log_id: LogId { leader_id: vote.leader_id, ..committed }, payload: EntryPayload::Blank };
    let append = AppendRequest { vote, prev_log_id: Some(previous), entries: vec![forged], leader_commit: None };
    let request = PeerRequest {
        cluster_id: me.cluster_id,
        incarnation: me.incarnation,
        from: me.node_id,
        to: victim.node_id,
        body: RequestBody::Append(append),
        faults: None,
    };
    let reply = victim.handle(request, Some(me.hotkey)).await;
    assert!(matches!(reply, Err(PeerRefusal::ReplacesCommitted)), "{reply:?}");
    drop(log);
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn change_of_an_outdated_membership_is_refused() {
    let group = formed().await;
    let (leader, [follower, _]) = group.leader_and_followers().await;
    let (leader, follower) = (group.get(leader), group.get(follower));
    let mut task = leader.leader_task(&leader.link().unwrap());
    let view = task.view().await.unwrap();
    let renamed = |address: &str| {
        let node = PeerNode { address: address.into(), ..view.nodes[&follower.node_id].clone() };
        ChangeMembers::SetNodes([(follower.node_id, node)].into())
    };
    assert!(task.change(renamed("b:1"), &view).await);
    assert!(!task.change(renamed("c:1"), &view).await, "the membership has changed since the view");
    drop(task);
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn group_elects_a_leader_without_the_campaign_tasks() {
    let group = formed().await;
    let (leader, [one, other]) = group.leader_and_followers().await;
    for seed in [one, other] {
        group.get(seed).campaigner.lock().take().unwrap().abort();
    }
    group.network.isolate(hotkey(leader), [hotkey(one), hotkey(other)]);
    let leads = |group: &Group, seed| group.get(seed).raft.is_leader();
    group.until(|group| leads(group, one) || leads(group, other)).await;
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn snapshot_replaces_a_log_with_large_entries() {
    let group = formed_with(TimingProfile::Lan).await;
    let (_, [writer, _]) = group.leader_and_followers().await;
    for _ in 0..40 {
        group.members[&writer].1.execute(put("a", vec![0; 1024 * 1024])).await.unwrap().unwrap();
    }
    let purged = |group: &Group, seed| group.get(seed).raft.data_metrics().borrow_watched().purged;
    group.until(|group| (1..=3).all(|seed| purged(group, seed).is_some())).await;
    group.members[&writer].1.execute(put("a", "")).await.unwrap().unwrap();
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn full_volume_gets_a_shorter_log() {
    let group = formed_with(TimingProfile::Lan).await;
    let (leader, [full, other]) = group.leader_and_followers().await;
    for _ in 0..9 {
        group.members[&leader].1.execute(put("a", vec![0; 1024 * 1024])).await.unwrap().unwrap();
    }
    let purged = |group: &Group, seed| group.get(seed).raft.data_metrics().borrow_watched().purged;
    group.get(full).link().unwrap().disk.log.keep_free(u64::MAX);
    group.until(|group| purged(group, full).is_some()).await;
    assert_eq!(purged(&group, other), None, "the log is still short");
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn member_that_the_leader_cannot_reach_raises_no_alarm() {
    let group = formed().await;
    let (leader, [full, _]) = group.leader_and_followers().await;
    group.get(full).confirm_read().await.unwrap();
    group.network.cut(hotkey(leader), hotkey(full));
    group.until(|group| group.status(full).leader.is_none()).await;
    group.get(full).link().unwrap().disk.log.keep_free(u64::MAX);
    let has_alarm = |group: &Group| !group.get(leader).replica.alarms().is_empty();
    assert!(tokio::time::timeout(Duration::from_secs(5), group.until(has_alarm)).await.is_err());
    group.network.heal();
    group.until(has_alarm).await;
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn hanging_disk_does_not_separate_a_member_from_its_leader() {
    let group = formed().await;
    let (leader, [slow, _]) = group.leader_and_followers().await;
    let link = group.get(slow).link().unwrap();
    link.disk.log.hang_for_test(true);
    let real_deadline = std::time::Instant::now() + std::time::Duration::from_mins(1);
    let before = group.status(leader).term;
    let end = Instant::now() + link.timing.lease * 6;
    while Instant::now() < end {
        group.members[&leader].1.execute(put("a", "1")).await.unwrap().unwrap();
        let status = group.status(slow);
        assert_eq!((status.leader, status.term), (Some(hotkey(leader)), before));
    }
    let start = link.disk.log.flushes();
    while link.disk.log.flushes().mean_since(start).is_none() {
        assert!(std::time::Instant::now() < real_deadline, "the flush that hangs has no time");
    }
    link.disk.log.hang_for_test(false);
    group.until(|group| group.status(slow).state_hash == group.status(leader).state_hash).await;
    drop(link);
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn member_that_answers_but_cannot_write_is_not_caught_up() {
    let group = formed().await;
    let (leader, [stuck, _]) = group.leader_and_followers().await;
    let caught_up = |group: &Group| {
        let progress = group.get(leader).progress();
        progress.iter().filter(|(id, progress)| *id != group.get(leader).node_id && progress.is_caught_up()).count()
    };
    let link = group.get(stuck).link().unwrap();
    link.disk.log.hang_for_test(true);
    group.members[&leader].1.execute(put("a", "1")).await.unwrap().unwrap();
    assert_eq!(caught_up(&group), 2, "a short delay is normal");
    tokio::time::sleep(Duration::from_secs(4)).await;
    let while_stuck = caught_up(&group);
    link.disk.log.hang_for_test(false);
    assert_eq!(while_stuck, 1);
    group.until(|group| caught_up(group) == 2).await;
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert_eq!(caught_up(&group), 2, "an idle member owes nothing");
    drop(link);
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn member_with_a_disk_error_stops_and_reports_the_cause() {
    let group = formed().await;
    let (leader, [one, other]) = group.leader_and_followers().await;
    let link = group.get(one).link().unwrap();
    link.disk.log.break_for_test("no space left on device");
    group.members[&leader].1.execute(put("a", "1")).await.unwrap().unwrap();
    let (_, broken) = &group.members[&one];
    let cause = tokio::time::timeout(Duration::from_mins(1), broken.stopped()).await.unwrap();
    assert!(cause.contains("no space left on device"), "{cause}");
    let request = PeerRequest {
        cluster_id: "test".into(),
        incarnation: 0,
        from: 1,
        to: 0,
        body: RequestBody::Hello,
        faults: None,
    };
    let reply = broken.inner.handle(request, None).await;
    assert!(matches!(reply, Err(PeerRefusal::Stopped(_))), "{reply:?}");
    assert_eq!(group.status(other).leader, Some(hotkey(leader)), "the other members continue");
    drop(link);
    group.end().await;
}

#[tokio::test(start_paused = true)]
async fn former_leader_cannot_declare_a_member_outdated() {
    let group = formed().await;
    let (former, [one, other]) = group.leader_and_followers().await;
    let vote = group.get(former).raft.server_metrics().borrow_watched().vote;
    group.network.isolate(hotkey(former), [hotkey(one), hotkey(other)]);
    group.until(|group| group.status(one).leader.is_some_and(|leader| leader != hotkey(former))).await;
    let sender = group.get(former).link().unwrap().disk.identity();
    let request = PeerRequest {
        cluster_id: sender.cluster_id,
        incarnation: sender.incarnation,
        from: sender.node_id,
        to: group.get(one).node_id,
        body: RequestBody::Outdated(vote),
        faults: None,
    };
    let reply = group.get(one).handle(request, Some(sender.hotkey)).await;
    assert!(matches!(reply, Ok(ReplyBody::Append(Appended::HigherVote(_)))), "{reply:?}");
    assert_eq!(group.status(one).problem, None);
    group.end().await;
}
