//! Restarts with existing, wiped and foreign disks.

use std::time::Duration;

use sidecar_consensus::ConsensusError;
use sidecar_consensus::fake::put;
use sidecar_store::keyspace::{Delete, KeyRange, KeyspaceError, Operation};
use sidecar_util::http::GroupRole;
use tokio::time::{sleep, timeout};

use crate::harness::{Cluster, hotkey};

#[tokio::test(start_paused = true)]
async fn restarted_member_continues_from_its_disk() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.put("a", "before", &[1, 2, 3]).await;
    let leader = cluster.elected(&[1, 2, 3]).await;
    let away = if leader == 3 { 2 } else { 3 };
    let node_id = cluster.status(away).node_id;
    let rest: Vec<u8> = [1, 2, 3].into_iter().filter(|seed| *seed != away).collect();
    cluster.crash(away).await;
    cluster.put("a", "meanwhile", &rest).await;
    let restarted = cluster.start(away).await;
    let status = restarted.status();
    assert!(status.restored_index > 0, "the member read no entries from its disk");
    assert_eq!(status.node_id, node_id);
    cluster.until("the member is up to date", |cluster| cluster.holds(away, "a", "meanwhile")).await;
    cluster.until("all members agree", |cluster| cluster.is_settled(&[1, 2, 3], 3)).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn group_keeps_its_state_after_a_restart_of_all_members() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.set_stakes(&[(1, 1), (2, 10), (3, 100)]).await;
    for round in 0..20 {
        cluster.put(&format!("key-{round}"), "value", &[1, 2, 3]).await;
    }
    // Otherwise, the group may change its leader during the crashes.
    cluster.until("the highest-ranked member leads", |cluster| cluster.leader_of(&[1, 2, 3]) == Some(3)).await;
    cluster.until("all members agree", |cluster| cluster.is_settled(&[1, 2, 3], 3)).await;
    let before = cluster.status(1);
    for seed in [1, 2, 3] {
        cluster.crash(seed).await;
    }
    // Start the highest-ranked member first. Otherwise, the others could elect a leader without it.
    for seed in [3, 2, 1] {
        cluster.start(seed).await;
    }
    cluster.until("the group is back", |cluster| cluster.is_settled(&[1, 2, 3], 3)).await;
    assert_eq!(cluster.elected(&[1, 2, 3]).await, 3, "the highest-ranked member campaigns first");
    for seed in [1, 2, 3] {
        assert_eq!(cluster.status(seed).state_hash, before.state_hash);
        assert_eq!(cluster.status(seed).weights, before.weights);
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn wiped_member_joins_again_with_a_new_node_id() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.put("a", "1", &[1, 2, 3]).await;
    let leader = cluster.elected(&[1, 2, 3]).await;
    let away = if leader == 3 { 2 } else { 3 };
    let old = cluster.status(away).node_id;
    cluster.crash(away).await;
    cluster.wipe(away);
    let restarted = cluster.start(away).await;
    assert_eq!((restarted.status().role, restarted.status().restored_index), (GroupRole::None, 0));
    cluster.until("the wiped member votes again", |cluster| cluster.is_settled(&[1, 2, 3], 3)).await;
    assert_ne!(cluster.status(away).node_id, old);
    assert!(cluster.holds(away, "a", "1"));
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn member_far_behind_receives_a_snapshot() {
    let mut cluster = Cluster::formed_with_default_timing(&[1, 2, 3], 3).await;
    let leader = cluster.elected(&[1, 2, 3]).await;
    let away = if leader == 3 { 2 } else { 3 };
    let rest: Vec<u8> = [1, 2, 3].into_iter().filter(|seed| *seed != away).collect();
    cluster.crash(away).await;
    cluster.wipe(away);
    // Write more entries than the log keeps after a snapshot, and more data than one chunk of a snapshot.
    for index in 0..3_u8 {
        cluster.execute(put(format!("l{index}"), vec![index; 700_000]), &rest).await;
    }
    for batch in 0..22_u16 {
        let put = |index: u16| {
            let key = (batch * 256 + index).to_be_bytes();
            cluster.execute(put([b"k", &key[..]].concat(), key), &rest)
        };
        futures::future::join_all((0..256).map(put)).await;
    }
    cluster.put("last", "1", &rest).await;
    cluster.start(away).await;
    cluster.until("the member is up to date", |cluster| cluster.holds(away, "last", "1")).await;
    cluster.until("all members agree", |cluster| cluster.is_settled(&[1, 2, 3], 3)).await;
    assert_eq!(cluster.value(away, "l2").unwrap().len(), 700_000);
    // The member can also restart from that snapshot.
    let applied = cluster.status(away).applied_index;
    cluster.crash(away).await;
    let restarted = cluster.start(away).await;
    assert!(restarted.status().restored_index + 8 >= applied, "{} of {applied}", restarted.status().restored_index);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn learner_replaces_a_lost_voter_before_the_next_one_fails() {
    let mut cluster = Cluster::formed(&[1, 2, 3, 4], 3).await;
    let leader = cluster.elected(&[1, 2, 3, 4]).await;
    let learner = (1..=4).find(|seed| cluster.status(leader).learners == [hotkey(*seed)]).unwrap();
    let mut others = (1..=4).filter(|seed| ![leader, learner].contains(seed));
    let (first, second) = (others.next().unwrap(), others.next().unwrap());
    cluster.crash(first).await;
    cluster.until("the learner votes", |cluster| cluster.status(leader).voters.contains(&hotkey(learner))).await;
    cluster.crash(second).await;
    cluster.put("a", "1", &[leader, learner]).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn survivor_of_an_abandoned_group_keeps_its_data_and_the_others_join_again() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.edit(|group| group.bootstrapped = true);
    cluster.put("a", "1", &[1, 2, 3]).await;
    for seed in [1, 2, 3] {
        cluster.crash(seed).await;
    }
    cluster.edit(|group| {
        (group.cluster_id, group.previous) = ("next".into(), vec!["test".into()]);
        (group.bootstrap_member, group.bootstrapped) = (hotkey(3), false);
    });
    cluster.start(3).await;
    cluster.until("the survivor leads", |cluster| cluster.leader_of(&[3]) == Some(3)).await;
    assert!(cluster.holds(3, "a", "1"));
    cluster.put("b", "2", &[3]).await;
    cluster.edit(|group| group.bootstrapped = true);
    for seed in [1, 2] {
        cluster.start(seed).await;
    }
    cluster.until("the others are back", |cluster| cluster.is_settled(&[1, 2, 3], 3)).await;
    assert!(cluster.holds(1, "a", "1") && cluster.holds(2, "b", "2"));
    assert!(cluster.volume(1).join("group.test").exists(), "the data of the abandoned group is still there");
    cluster.crash(3).await;
    cluster.start(3).await;
    cluster.until("the survivor restarts in the new group", |cluster| cluster.is_settled(&[1, 2, 3], 3)).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn member_that_never_joined_enters_any_group() {
    let mut cluster = Cluster::new(&[1, 2], 3);
    cluster.start(2).await;
    cluster.stop(2).await;
    cluster.edit(|group| (group.cluster_id, group.bootstrap_member) = ("next".into(), hotkey(2)));
    cluster.start(2).await;
    cluster.put("a", "1", &[2]).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn disk_of_another_group_is_refused() {
    let mut cluster = Cluster::formed(&[1], 3).await;
    cluster.stop(1).await;
    cluster.edit(|group| group.cluster_id = "another".into());
    let error = cluster.try_start(1).await.err().unwrap();
    assert!(matches!(&error, ConsensusError::ForeignCluster { found, .. } if found == "test"), "{error}");
    assert!(error.to_string().contains("/group`"), "{error}");
    cluster.edit(|group| group.cluster_id = "test".into());
    cluster.edit(|group| group.voters = 4);
    let error = cluster.try_start(1).await.err().unwrap().to_string();
    assert_eq!(error, "voters: `4` is not 3, 5 or 7");
    cluster.edit(|group| group.voters = 3);
    cluster.start(1).await;
    cluster.put("a", "1", &[1]).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn full_volume_of_one_member_refuses_new_data_until_it_has_space() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.put("a", "1", &[1, 2, 3]).await;
    let full = if cluster.elected(&[1, 2, 3]).await == 3 { 2 } else { 3 };
    cluster.crash(full).await;
    // More than any volume has.
    cluster.reserve_bytes = u64::MAX;
    cluster.start(full).await;
    let alarms = |cluster: &Cluster, seed: u8| cluster.get(seed).replica().alarms();
    let node_id = cluster.status(full).node_id;
    cluster.until("all members know the alarm", |c| (1..=3).all(|seed| alarms(c, seed) == [node_id])).await;
    assert_eq!(cluster.get(1).execute(put("b", "1")).await.unwrap(), Err(KeyspaceError::NoSpace));
    let delete = Operation::Delete(Delete { range: KeyRange::new(*b"a", []), prev_kv: false });
    cluster.execute(delete.into(), &[1, 2, 3]).await;
    cluster.get(full).confirm_read().await.unwrap();
    assert_eq!(cluster.value(full, "a"), None);
    cluster.crash(full).await;
    cluster.reserve_bytes = 0;
    cluster.start(full).await;
    cluster.until("the alarm has ended", |c| (1..=3).all(|seed| alarms(c, seed).is_empty())).await;
    cluster.put("b", "1", &[1, 2, 3]).await;
    // The alarm of a member that has left ends, too.
    cluster.crash(full).await;
    cluster.reserve_bytes = u64::MAX;
    cluster.start(full).await;
    cluster.until("the alarm is back", |c| !alarms(c, 1).is_empty()).await;
    cluster.edit(|group| group.members.retain(|member| member.hotkey != hotkey(full)));
    cluster.until("the group has two members", |c| alarms(c, 1).is_empty()).await;
    cluster.end().await;
}

/// Starts a group in which one follower has a full volume. Returns the leader, that follower and the other one.
async fn group_with_an_alarm() -> (Cluster, [u8; 3]) {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    let [leader, full, other] = cluster.leader_and_followers().await;
    cluster.crash(full).await;
    cluster.reserve_bytes = u64::MAX;
    cluster.start(full).await;
    cluster.until("all members know the alarm", |cluster| (1..=3).all(|seed| has_alarm(cluster, seed))).await;
    (cluster, [leader, full, other])
}

fn has_alarm(cluster: &Cluster, seed: u8) -> bool {
    !cluster.get(seed).replica().alarms().is_empty()
}

#[tokio::test(start_paused = true)]
async fn full_volume_blocks_writes_only_while_its_member_answers() {
    let (mut cluster, [leader, full, other]) = group_with_an_alarm().await;
    cluster.crash(full).await;
    cluster.until("the alarm has ended", |cluster| !has_alarm(cluster, leader)).await;
    cluster.put("a", "1", &[leader, other]).await;
    cluster.start(full).await;
    cluster.until("the alarm is back", |cluster| has_alarm(cluster, leader)).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn alarm_of_a_member_that_answers_survives_pauses_and_elections() {
    let (mut cluster, [leader, full, other]) = group_with_an_alarm().await;
    let faults = async {
        cluster.isolate(&[full]);
        sleep(Duration::from_millis(400)).await;
        cluster.network.heal();
        sleep(Duration::from_secs(2)).await;
        cluster.isolate(&[leader]);
        sleep(Duration::from_secs(5)).await;
    };
    tokio::select! {
        () = faults => {}
        () = cluster.until("never", |cluster| !has_alarm(cluster, other)) => panic!("the alarm has ended"),
    }
    // The member with the full volume keeps its alarm as the leader, too.
    cluster.network.heal();
    cluster.set_stakes(&[(full, 10_000), (other, 10), (leader, 1)]).await;
    cluster.until("the full member leads", |cluster| cluster.leader_of(&[1, 2, 3]) == Some(full)).await;
    let ended = cluster.until("never", |cluster| !has_alarm(cluster, other));
    assert!(timeout(Duration::from_secs(5), ended).await.is_err(), "the alarm has ended");
    cluster.end().await;
}
