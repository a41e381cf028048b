//! Members that perform badly.

use std::time::Duration;

use sidecar_consensus::fake::{put, set_flush_time};
use tokio::time::{Instant, sleep};

use crate::harness::{Cluster, hotkey};

const ALL: [u8; 3] = [1, 2, 3];
/// The bootstrap member has the highest rank.
const STAKES: [(u8, u64); 3] = [(1, 10_000), (2, 100), (3, 1)];

/// The members by rank, with their reasons, as one member shows them.
async fn ranks(cluster: &Cluster, seed: u8) -> (Vec<u8>, Vec<String>) {
    let members = cluster.get(seed).ranking().await.members.into_iter();
    members.map(|member| (member.weight.hotkey.as_bytes()[0], member.reason)).unzip()
}

#[tokio::test(start_paused = true)]
async fn leader_with_a_slow_disk_hands_over_within_three_minutes() {
    let mut cluster = Cluster::formed_with_default_timing(&ALL, 3).await;
    cluster.set_stakes(&STAKES).await;
    for (seed, flush_ms) in [(1, 200), (2, 3), (3, 3)] {
        set_flush_time(cluster.get(seed), Duration::from_millis(flush_ms));
    }
    let started = Instant::now();
    while cluster.leader_of(&ALL).is_none_or(|leader| leader == 1) {
        assert!(started.elapsed() < Duration::from_mins(3), "the leader has stayed");
        cluster.execute(put("a", "1"), &[2]).await;
        sleep(Duration::from_secs(1)).await;
    }
    println!("another member leads after {:?}", started.elapsed());

    // The new leader keeps the verdict, also in a new epoch.
    cluster.observe(&STAKES);
    sleep(Duration::from_secs(40)).await;
    assert_eq!((cluster.leader_of(&ALL), cluster.status(3).voters.len()), (Some(2), 3));
    let (order, reasons) = ranks(&cluster, 3).await;
    assert_eq!(order, [2, 3, 1]);
    assert_eq!(reasons[0], "the voters with a higher band perform worse");
    assert!(reasons[2].ends_with("last in its tier, because its disk is slow"), "{reasons:?}");
    for seed in ALL {
        set_flush_time(cluster.get(seed), Duration::ZERO);
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn validator_whose_weights_do_not_count_campaigns_last_but_can_lead() {
    let mut cluster = Cluster::formed_with_default_timing(&ALL, 3).await;
    cluster.inactive = vec![2];
    cluster.observe(&STAKES);
    cluster
        .until("the order", |cluster| cluster.status(3).weights.get(2).is_some_and(|last| last.hotkey == hotkey(2)))
        .await;
    let (order, reasons) = ranks(&cluster, 2).await;
    assert_eq!(order, [1, 3, 2]);
    assert!(reasons[2].ends_with("because its weights do not count on the chain"), "{reasons:?}");

    cluster.crash(1).await;
    assert_eq!(cluster.elected(&[2, 3]).await, 3);
    cluster.inactive = vec![2, 3];
    cluster.observe(&STAKES);
    cluster.until("the higher stake leads", |cluster| cluster.leader_of(&[2, 3]) == Some(2)).await;
    cluster.end().await;
}
