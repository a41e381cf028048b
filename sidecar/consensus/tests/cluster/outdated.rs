//! Members that return with an older copy of their disk, and intact members that must not be mistaken for them.

#![expect(clippy::unwrap_used, reason = "a failed helper ends the test")]

use std::fs;
use std::path::Path;
use std::time::Duration;

use sidecar_consensus::fake::set_flush_time;
use sidecar_util::consensus::MemberHealth;
use sidecar_util::http::GroupRole;
use tempfile::TempDir;
use tokio::time::sleep;

use crate::harness::{Cluster, hotkey};

const ALL: [u8; 3] = [1, 2, 3];

fn copy_folder(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let path = entry.unwrap().path();
        let target = to.join(path.file_name().unwrap());
        if path.is_dir() {
            copy_folder(&path, &target);
        } else {
            fs::copy(path, target).unwrap();
        }
    }
}

/// Copies a member's files, and lets the member acknowledge key `a` afterwards.
async fn outdated_copy(cluster: &mut Cluster, seed: u8) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    cluster.crash(seed).await;
    copy_folder(&cluster.volume(seed).join("group"), copy.path());
    cluster.start(seed).await;
    cluster.put("a", "1", &cluster.seeds()).await;
    // A member can apply an entry before it has acknowledged it.
    sleep(Duration::from_millis(200)).await;
    copy
}

/// Replaces the files of a stopped member with a copy.
fn restore(cluster: &Cluster, seed: u8, copy: &TempDir) {
    let folder = cluster.volume(seed).join("group");
    fs::remove_dir_all(&folder).unwrap();
    copy_folder(copy.path(), &folder);
}

async fn restart_with(cluster: &mut Cluster, seed: u8, copy: &TempDir) {
    cluster.crash(seed).await;
    restore(cluster, seed, copy);
    cluster.start(seed).await;
}

async fn health(cluster: &Cluster, observer: u8, seed: u8) -> MemberHealth {
    let members = cluster.get(observer).ranking().await.members;
    members.iter().find(|member| member.weight.hotkey == hotkey(seed)).unwrap().health
}

/// Waits until a member stops as outdated, and restarts it as the sidecar does. It must join with a new node id.
async fn assert_replaced(cluster: &mut Cluster, seed: u8) {
    let leader = cluster.status(if seed == 1 { 2 } else { 1 }).leader;
    cluster.until("the member reports its disk", |cluster| cluster.status(seed).problem.is_some()).await;
    let (old, cause) = (cluster.status(seed), cluster.get(seed).stopped().await);
    assert!(cause.contains("older copy") && cause.contains("group.outdated"), "{cause}");
    assert_eq!((old.role, old.leader, old.problem), (GroupRole::None, None, Some(cause)));

    cluster.stop(seed).await;
    assert!(cluster.volume(seed).join("group.outdated/member").exists());
    cluster.start(seed).await;
    let seeds = cluster.seeds();
    let voters = if seeds.len() == 3 { 3 } else { 1 };
    cluster.until("the member is back", |cluster| cluster.is_settled(&seeds, voters)).await;
    assert_ne!(cluster.status(seed).node_id, old.node_id);
    assert_eq!(cluster.status(seed).leader, leader);
    assert!(cluster.holds(seed, "a", "1"));
}

#[tokio::test(start_paused = true)]
async fn voter_with_an_older_disk_is_replaced_and_votes_again() {
    let mut cluster = Cluster::formed(&ALL, 3).await;
    let [leader, follower, other] = cluster.leader_and_followers().await;
    let copy = outdated_copy(&mut cluster, follower).await;
    restart_with(&mut cluster, follower, &copy).await;
    cluster.until("the member reports its disk", |cluster| cluster.status(follower).problem.is_some()).await;
    assert_eq!(health(&cluster, other, follower).await, MemberHealth::Silent);
    assert_replaced(&mut cluster, follower).await;
    cluster.crash(other).await;
    cluster.put("b", "2", &[leader, follower]).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn learner_with_an_older_disk_is_replaced() {
    let mut cluster = Cluster::new(&[1, 2], 3);
    for seed in [1, 2] {
        cluster.start(seed).await;
    }
    cluster.until("the group is formed", |cluster| cluster.is_settled(&[1, 2], 1)).await;
    let copy = outdated_copy(&mut cluster, 2).await;
    restart_with(&mut cluster, 2, &copy).await;
    assert_replaced(&mut cluster, 2).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn disk_from_before_a_replacement_is_replaced_again() {
    let mut cluster = Cluster::formed(&ALL, 3).await;
    let [_, follower, _] = cluster.leader_and_followers().await;
    let copy = outdated_copy(&mut cluster, follower).await;
    for _ in 0..2 {
        restart_with(&mut cluster, follower, &copy).await;
        assert_replaced(&mut cluster, follower).await;
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn snapshot_does_not_hide_an_older_disk() {
    let mut cluster = Cluster::formed(&ALL, 3).await;
    let [leader, follower, other] = cluster.leader_and_followers().await;
    let copy = outdated_copy(&mut cluster, follower).await;
    cluster.crash(follower).await;
    cluster.write_until_purged(&[leader, other]).await;
    restore(&cluster, follower, &copy);
    cluster.start(follower).await;
    assert_replaced(&mut cluster, follower).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn outdated_member_on_an_earlier_release_is_not_ready_until_its_upgrade() {
    let mut cluster = Cluster::formed(&ALL, 3).await;
    let [leader, follower, other] = cluster.leader_and_followers().await;
    let copy = outdated_copy(&mut cluster, follower).await;
    restart_with(&mut cluster, follower, &copy).await;
    cluster.network.make_unreadable("outdated");
    cluster.until("the leader notices", |cluster| cluster.network.calls("outdated") > 0).await;
    let appends = cluster.network.calls("append");
    for _ in 0..20 {
        assert_eq!(health(&cluster, leader, follower).await, MemberHealth::Silent);
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(cluster.status(follower).leader, None, "the operator must not count this member either");
    let calls = cluster.network.calls("outdated") + cluster.network.calls("append") - appends;
    assert!(calls < 200, "the leader has sent {calls} requests in two seconds");
    cluster.put("b", "2", &[leader, other]).await;
    cluster.network.heal();
    assert_replaced(&mut cluster, follower).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn intact_member_keeps_its_node_id_in_bad_circumstances() {
    let mut cluster = Cluster::formed_with_default_timing(&ALL, 3).await;
    let [leader, follower, other] = cluster.leader_and_followers().await;
    let node_id = cluster.status(follower).node_id;
    cluster.network.set_latency(Duration::from_millis(20));
    for round in 0..6 {
        // Appends time out before this disk has written them, and the leader sends them again.
        set_flush_time(cluster.get(follower), Duration::from_millis(1200));
        cluster.put("slow", &round.to_string(), &[leader, other]).await;
        match round % 3 {
            0 => cluster.isolate(&[follower]),
            1 => cluster.network.cut(hotkey(follower), hotkey(leader)),
            _ => {}
        }
        cluster.put("away", &round.to_string(), &[leader, other]).await;
        sleep(Duration::from_millis(400 * round)).await;
        cluster.crash(follower).await;
        cluster.start(follower).await;
    }
    cluster.crash(follower).await;
    cluster.write_until_purged(&[leader, other]).await;
    for _ in 0..2 {
        cluster.start(follower).await;
        cluster.until("the member has caught up", |cluster| cluster.is_settled(&ALL, 3)).await;
        assert_eq!(cluster.status(follower).node_id, node_id);
        cluster.crash(follower).await;
    }
    assert_eq!(cluster.network.calls("outdated"), 0);
    cluster.end().await;
}
