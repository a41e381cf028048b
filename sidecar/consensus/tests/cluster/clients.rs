//! Tests of store client requests, which every member accepts.

use std::time::Duration;

use futures::future::join_all;
use sidecar_consensus::ConsensusManager;
use sidecar_consensus::fake::put;
use sidecar_store::keyspace::{Command, KeyRange, Range};
use tokio::time::Instant;

use crate::harness::Cluster;

const ALL: [u8; 3] = [1, 2, 3];

#[tokio::test(start_paused = true)]
async fn every_member_reads_what_any_member_has_written() {
    let cluster = Cluster::formed(&ALL, 3).await;
    for (round, writer) in ALL.into_iter().cycle().take(30).enumerate() {
        let value = round.to_string();
        cluster.get(writer).execute(put("a", value.as_bytes())).await.unwrap().unwrap();
        assert!(cluster.holds(writer, "a", &value), "the writer has its own write");
        for reader in ALL {
            cluster.get(reader).confirm_read().await.unwrap();
            assert!(cluster.holds(reader, "a", &value), "member {reader} has not read the latest value");
        }
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn one_confirmation_serves_many_reads() {
    let cluster = Cluster::formed(&ALL, 3).await;
    let leader = cluster.elected(&ALL).await;
    let follower = ALL.into_iter().find(|seed| *seed != leader).unwrap();
    cluster.network.set_latency(Duration::from_millis(5));
    let before = cluster.network.calls("read_index");
    let reads = join_all((0..500).map(|_| cluster.get(follower).confirm_read())).await;
    assert!(reads.into_iter().all(|read| read.is_ok()));
    let calls = cluster.network.calls("read_index") - before;
    assert!((1..20).contains(&calls), "{calls} confirmations for 500 reads");
    cluster.end().await;
}

/// Sets keys until the deadline. Returns their number, and the longest time that a command took.
#[expect(clippy::unwrap_used, reason = "a failed command fails the test")]
async fn write(member: &ConsensusManager, prefix: char, until: Instant) -> (usize, Duration) {
    let mut longest = Duration::ZERO;
    for number in 0.. {
        let start = Instant::now();
        if start > until {
            return (number, longest);
        }
        member.execute(put(format!("{prefix}{number}"), "")).await.unwrap().unwrap();
        longest = longest.max(start.elapsed());
    }
    unreachable!("the numbers do not end")
}

#[tokio::test(start_paused = true)]
async fn crash_of_the_leader_loses_and_repeats_no_command_of_the_other_members() {
    let mut cluster = Cluster::formed(&ALL, 3).await;
    let leader = cluster.elected(&ALL).await;
    let rest: Vec<u8> = ALL.into_iter().filter(|seed| *seed != leader).collect();
    let [one, other] = [rest[0], rest[1]].map(|seed| cluster.get(seed).clone());
    let until = Instant::now() + Duration::from_secs(4);
    let crash = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        cluster.crash(leader).await;
    };
    // A member without a command on the way would hide a lost one.
    let writers = join_all((0..8).map(|writer| {
        let (member, prefix) = if writer % 2 == 0 { (&one, b'a' + writer) } else { (&other, b'a' + writer) };
        write(member, char::from(prefix), until)
    }));
    let (written, ()) = tokio::join!(writers, crash);
    println!("numbers of writes and longest times: {written:?}");
    assert_ne!(cluster.elected(&rest).await, leader);
    for seed in &rest {
        cluster.get(*seed).confirm_read().await.unwrap();
        let all = Range::new(KeyRange::new([0], [0]));
        let keys = cluster.get(*seed).replica().read(|keyspace| keyspace.range(&all)).unwrap().keys;
        assert_eq!(keys.len(), written.iter().map(|(number, _)| number).sum::<usize>());
        assert!(keys.iter().all(|key| key.version == 1), "a command has taken effect twice");
    }
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn lease_lives_across_a_change_of_the_leader_and_then_expires() {
    let mut cluster = Cluster::formed(&ALL, 3).await;
    let leader = cluster.elected(&ALL).await;
    let rest: Vec<u8> = ALL.into_iter().filter(|seed| *seed != leader).collect();
    cluster.execute(Command::GrantLease { id: 7, ttl_s: 3 }, &rest).await;
    let renew = async |cluster: &Cluster, seed: u8| cluster.get(seed).renew_lease(7).await.unwrap();
    for seed in ALL {
        assert_eq!(renew(&cluster, seed).await, Some(3));
    }
    cluster.crash(leader).await;
    for seed in rest.iter().cycle().take(8) {
        assert_eq!(renew(&cluster, *seed).await, Some(3));
        assert!(cluster.get(*seed).lease_remaining(7).await.unwrap().is_some_and(|left| left <= 3));
        tokio::time::sleep(Duration::from_millis(600)).await;
    }
    let renewed = Instant::now();
    assert_eq!(renew(&cluster, rest[0]).await, Some(3));
    let has_lease =
        |cluster: &Cluster, seed: u8| cluster.get(seed).replica().read(|keyspace| keyspace.lease(7).is_some());
    cluster.until("the lease expires", |cluster| rest.iter().all(|seed| !has_lease(cluster, *seed))).await;
    assert!(renewed.elapsed() >= Duration::from_secs(3));
    assert_eq!(renew(&cluster, rest[1]).await, None);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn time_without_a_majority_does_not_count_for_a_lease() {
    // The lease has 3 s, and is due during the outage, in its first moments, or soon after it.
    for (before_ms, outage_ms) in [(0, 10_000), (2900, 10_000), (0, 2500)] {
        let mut cluster = Cluster::formed_with_default_timing(&ALL, 3).await;
        cluster.execute(Command::GrantLease { id: 7, ttl_s: 3 }, &ALL).await;
        let seed = cluster.elected(&ALL).await;
        let (leader, followers) = (cluster.get(seed).clone(), ALL.into_iter().filter(|other| *other != seed));
        let term = leader.term();
        assert_eq!(leader.renew_lease(7).await.unwrap(), Some(3));
        tokio::time::sleep(Duration::from_millis(before_ms)).await;
        // Followers that keep running would elect another leader.
        for follower in followers {
            cluster.crash(follower).await;
        }
        tokio::time::sleep(Duration::from_millis(outage_ms)).await;
        let healed = Instant::now();
        cluster.start(seed % 3 + 1).await;
        cluster.until("the lease expires", |_| leader.replica().read(|keyspace| keyspace.lease(7).is_none())).await;
        assert!(healed.elapsed() >= Duration::from_secs(3), "{before_ms}, {outage_ms}: {:?}", healed.elapsed());
        assert_eq!(leader.term(), term, "a new leader would hide the fault");
        cluster.end().await;
    }
}
