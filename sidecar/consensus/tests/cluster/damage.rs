//! Members whose files are missing or damaged.

#![expect(clippy::unwrap_used, reason = "a failed helper ends the test")]

use std::fs;
use std::path::Path;

use sidecar_consensus::fake::put;

use crate::harness::{Cluster, FIRST_LOG_FILE};

/// Starts member 1, and expects an error that names the missing file and the fix.
async fn assert_missing(cluster: &mut Cluster, file: &str) {
    let error = cluster.try_start(1).await.err().unwrap().to_string();
    assert!(error.contains(&format!("{file}` is missing")) && error.contains("delete the folder `group`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn member_without_a_log_file_does_not_start() {
    let mut cluster = Cluster::formed(&[1], 3).await;
    // The second file is created when the first is half full.
    for _ in 0..5 {
        cluster.execute(put("a", vec![7; 1024 * 1024]), &[1]).await;
    }
    cluster.stop(1).await;
    let volume = cluster.volume(1).to_owned();
    fs::remove_file(volume.join(FIRST_LOG_FILE)).unwrap();
    assert_missing(&mut cluster, FIRST_LOG_FILE).await;
    fs::remove_file(volume.join("group/log/0000000000000002.log")).unwrap();
    assert_missing(&mut cluster, "group/log/*.log").await;
    fs::remove_dir_all(volume.join("group/log")).unwrap();
    assert_missing(&mut cluster, "group/log").await;
}

#[tokio::test(start_paused = true)]
async fn member_without_its_snapshot_neither_starts_nor_founds_a_new_group() {
    let mut cluster = Cluster::formed(&[1], 3).await;
    cluster.write_until_purged(&[1]).await;
    cluster.stop(1).await;
    fs::remove_file(cluster.volume(1).join("group/snapshot")).unwrap();
    cluster.edit(|group| (group.cluster_id, group.previous) = ("next".into(), vec!["test".into()]));
    assert_missing(&mut cluster, "group/snapshot").await;
    cluster.edit(|group| (group.cluster_id, group.previous) = ("test".into(), Vec::new()));
    assert_missing(&mut cluster, "group/snapshot").await;
}

#[tokio::test(start_paused = true)]
async fn new_identity_does_not_get_an_old_snapshot() {
    let mut cluster = Cluster::formed(&[1], 3).await;
    cluster.write_until_purged(&[1]).await;
    cluster.stop(1).await;
    fs::remove_file(cluster.volume(1).join("group/member")).unwrap();
    fs::remove_dir_all(cluster.volume(1).join("group/log")).unwrap();
    assert_missing(&mut cluster, "group/member").await;
}

/// Damages the snapshot of a running leader while a member needs it. That member must catch up, and the leader must be
/// able to restart.
async fn assert_snapshot_is_replaced(damage: fn(&Path)) {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    let [leader, away, other] = cluster.leader_and_followers().await;
    cluster.crash(away).await;
    cluster.write_until_purged(&[leader, other]).await;
    let term = cluster.status(leader).term;
    damage(&cluster.volume(leader).join("group/snapshot"));
    cluster.start(away).await;
    cluster.until("the member has caught up", |cluster| cluster.is_settled(&[1, 2, 3], 3)).await;
    assert_eq!(cluster.status(away).term, term, "the leader has changed");
    cluster.stop(leader).await;
    cluster.start(leader).await;
    cluster.end().await;
}

fn change_file(path: &Path, change: fn(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

#[tokio::test(start_paused = true)]
async fn leader_replaces_a_snapshot_with_a_flipped_bit() {
    assert_snapshot_is_replaced(|path| change_file(path, |bytes| bytes[100_000] ^= 1)).await;
}

#[tokio::test(start_paused = true)]
async fn leader_replaces_a_truncated_snapshot() {
    assert_snapshot_is_replaced(|path| change_file(path, |bytes| bytes.truncate(100_000))).await;
}

#[tokio::test(start_paused = true)]
async fn leader_replaces_a_deleted_snapshot() {
    assert_snapshot_is_replaced(|path| fs::remove_file(path).unwrap()).await;
}
