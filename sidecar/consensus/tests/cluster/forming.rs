//! Bootstrap and membership changes.

use std::time::Duration;

use sidecar_util::config::Member;
use sidecar_util::consensus::ElectionReason;
use sidecar_util::http::GroupRole;

use crate::harness::{Cluster, hotkey, member};

#[tokio::test(start_paused = true)]
async fn three_members_become_voters_with_the_same_state() {
    let cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.put("a", "1", &[1, 2, 3]).await;
    let statuses = cluster.statuses();
    assert!(statuses.values().all(|status| status.state_hash == statuses[&1].state_hash));
    assert!(statuses.values().all(|status| status.voters.len() == 3 && status.learners.is_empty()));
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn highest_ranked_members_vote_and_the_others_learn() {
    let mut cluster = Cluster::new(&[1, 2, 3, 4, 5], 3);
    for seed in 1..=5 {
        cluster.start(seed).await;
    }
    // The bootstrap member has the lowest rank but stays leader. The two highest-ranked other members become voters.
    cluster.observe(&[(1, 1), (2, 10), (3, 100), (4, 1_000), (5, 10_000)]);
    let expected = vec![hotkey(1), hotkey(4), hotkey(5)];
    let mut epochs_left = 10;
    while cluster.status(1).voters != expected {
        // The first members to start became voters. Each epoch replaces one of them by a higher-ranked member.
        cluster.until("the membership is stable", |cluster| cluster.is_settled(&[1, 2, 3, 4, 5], 3)).await;
        assert!(epochs_left > 0, "{:#?}", cluster.status(1));
        epochs_left -= 1;
        let before = cluster.status(1);
        cluster.observe(&[(1, 1), (2, 10), (3, 100), (4, 1_000), (5, 10_000)]);
        let replicated = |cluster: &Cluster| cluster.status(1).applied_index > before.applied_index;
        cluster.until("the epoch is replicated", replicated).await;
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    cluster
        .until("all members know the voters", |cluster| {
            cluster.statuses().values().all(|status| status.voters == expected)
        })
        .await;
    let learners = cluster.status(1).learners;
    assert_eq!(learners, [hotkey(2), hotkey(3)]);
    cluster.put("a", "1", &[1, 2, 3, 4, 5]).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn two_members_are_one_voter_and_one_learner() {
    let cluster = Cluster::new(&[1, 2], 3);
    let mut cluster = cluster;
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.until("the second member is a learner", |cluster| cluster.status(2).role == GroupRole::Learner).await;
    cluster.put("a", "1", &[1, 2]).await;
    assert_eq!(cluster.status(1).voters, [hotkey(1)]);
    cluster.stop(2).await;
    cluster.put("a", "2", &[1]).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn only_the_bootstrap_member_bootstraps_the_group() {
    let mut cluster = Cluster::new(&[1, 2, 3], 3);
    cluster.start(2).await;
    cluster.start(3).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    for (seed, status) in cluster.statuses() {
        assert_eq!((status.role, status.term, status.leader), (GroupRole::None, 0, None), "member {seed}");
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn bootstrap_member_rejoins_its_group_after_losing_its_disk() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.put("a", "1", &[1, 2, 3]).await;
    cluster.crash(1).await;
    cluster.elected(&[2, 3]).await;
    cluster.wipe(1);
    // The operator has not seen the group, so only the replies of the other members prevent a second bootstrap.
    cluster.start(1).await;
    cluster.until("the member is back", |cluster| cluster.is_settled(&[1, 2, 3], 3)).await;
    assert!(cluster.holds(1, "a", "1"));
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn known_group_is_never_bootstrapped_again() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.edit(|group| group.bootstrapped = true);
    cluster.crash(1).await;
    cluster.crash(2).await;
    cluster.crash(3).await;
    cluster.wipe(1);
    cluster.start(1).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let status = cluster.status(1);
    assert_eq!((status.role, status.last_log_index), (GroupRole::None, 0));
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn two_incarnations_of_a_group_never_mix() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.put("a", "of the first group", &[1, 2, 3]).await;
    for seed in [1, 2, 3] {
        cluster.crash(seed).await;
    }
    // The bootstrap member lost its disk, the operator has not seen the group, and no other member replies. The member
    // therefore bootstraps a second group.
    cluster.wipe(1);
    cluster.start(1).await;
    cluster.until("a second group exists", |cluster| cluster.status(1).role == GroupRole::Leader).await;
    cluster.start(2).await;
    cluster.start(3).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.status(1).voters, [hotkey(1)]);
    for seed in [2, 3] {
        assert!(cluster.holds(seed, "a", "of the first group"), "member {seed} lost committed data");
    }
    assert_ne!(cluster.elected(&[2, 3]).await, 1);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn new_member_replaces_a_removed_voter() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.start(4).await;
    let leader = cluster.elected(&[1, 2, 3]).await;
    let gone = if leader == 3 { 2 } else { 3 };
    let left: Vec<u8> = [1, 2, 3, 4].into_iter().filter(|seed| *seed != gone).collect();
    cluster.edit(|group| {
        group.members.retain(|member| member.hotkey != hotkey(gone));
        group.members.push(member(4));
    });
    cluster.until("the new member votes", |cluster| cluster.is_settled(&left, 3)).await;
    cluster
        .until("the removed member has left the group", |cluster| cluster.status(gone).role == GroupRole::None)
        .await;
    cluster.stop(gone).await;
    cluster.put("a", "1", &left).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn removed_leader_hands_over_first() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.set_stakes(&[(1, 10), (2, 100), (3, 1_000)]).await;
    let leader = cluster.elected(&[1, 2, 3]).await;
    let left: Vec<u8> = [1, 2, 3].into_iter().filter(|seed| *seed != leader).collect();
    cluster.edit(|group| group.members.retain(|member| member.hotkey != hotkey(leader)));
    cluster
        .until("the other members have a leader", |cluster| {
            let status = cluster.status(left[0]);
            let nodes = status.voters.len() + status.learners.len();
            nodes == 2 && cluster.leader_of(&left).is_some()
        })
        .await;
    cluster
        .until("the old leader knows that it was removed", |cluster| cluster.status(leader).role == GroupRole::None)
        .await;
    assert_eq!(cluster.reason_of_leader(left[0]).await, ElectionReason::LeaderRemoved);
    cluster.put("a", "1", &left).await;
    cluster.end().await;
}

/// Removes members from the list, as the operator does for deleted validators. The members run until they have left the group.
async fn remove(cluster: &Cluster, gone: &[u8], left: &[u8]) {
    cluster.edit(|group| group.members.retain(|member| !gone.iter().any(|seed| member.hotkey == hotkey(*seed))));
    cluster
        .until("the removed members have left the group", |cluster| {
            let status = cluster.status(left[0]);
            let nodes = status.voters.len() + status.learners.len();
            nodes == left.len() && cluster.leader_of(left).is_some()
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn leader_of_two_members_can_be_deleted() {
    let mut cluster = Cluster::new(&[1, 2], 3);
    cluster.start(1).await;
    cluster.start(2).await;
    cluster.until("the second member is a learner", |cluster| cluster.status(2).role == GroupRole::Learner).await;
    cluster.put("a", "1", &[1, 2]).await;
    remove(&cluster, &[1], &[2]).await;
    cluster.stop(1).await;
    cluster.put("a", "2", &[2]).await;
    assert_eq!(cluster.status(2).voters, [hotkey(2)]);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn two_of_three_members_can_be_deleted_together() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    let leader = cluster.elected(&[1, 2, 3]).await;
    let stays = if leader == 3 { 2 } else { 3 };
    let gone: Vec<u8> = [1, 2, 3].into_iter().filter(|seed| *seed != stays).collect();
    remove(&cluster, &gone, &[stays]).await;
    for seed in gone {
        cluster.stop(seed).await;
    }
    cluster.put("a", "1", &[stays]).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn member_is_reachable_at_its_new_address() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    let leader = cluster.elected(&[1, 2, 3]).await;
    let moved = if leader == 3 { 2 } else { 3 };
    cluster.stop(moved).await;
    let address = format!("moved-{moved}:9101");
    cluster.edit(|group| {
        let entry = group.members.iter_mut().find(|member| member.hotkey == hotkey(moved)).unwrap();
        *entry = Member::new(hotkey(moved), address.clone());
    });
    cluster.start(moved).await;
    cluster.put("a", "1", &[1, 2, 3]).await;
    cluster.end().await;
}
