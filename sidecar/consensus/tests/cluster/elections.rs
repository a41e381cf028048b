//! Elections after failures, and groups without a quorum.

use std::time::Duration;

use sidecar_consensus::RequestError;
use sidecar_consensus::fake::put;
use sidecar_util::config::TimingProfile;
use sidecar_util::consensus::{ElectionReason, MemberHealth};
use sidecar_util::http::GroupRole;
use tokio::time::Instant;

use crate::harness::{Cluster, hotkey};

const FIVE: [u8; 5] = [1, 2, 3, 4, 5];
/// Higher numbers have a higher rank. The bootstrap member has the lowest.
const STAKES: [(u8, u64); 5] = [(1, 100), (2, 1_000), (3, 10_000), (4, 100_000), (5, 1_000_000)];

#[tokio::test(start_paused = true)]
async fn highest_ranked_live_voter_wins_each_election() {
    let mut cluster = Cluster::formed_with_default_timing(&FIVE, 5).await;
    cluster.set_stakes(&STAKES).await;
    let mut gaps = Vec::new();
    let mut expected_wins = 0;
    let rounds = 24;
    for round in 0..rounds {
        let leader = cluster.elected(&FIVE).await;
        cluster.until("all members are up to date", |cluster| cluster.is_settled(&FIVE, 5)).await;
        let mut lost = vec![leader];
        // In every third round, the successor fails together with the leader.
        if round % 3 == 2 {
            lost.push(*FIVE.iter().filter(|seed| **seed != leader).max().unwrap());
        }
        let live: Vec<u8> = FIVE.into_iter().filter(|seed| !lost.contains(seed)).collect();
        let expected = *live.iter().max().unwrap();
        let lost_at = Instant::now();
        cluster.isolate(&lost);
        let winner = cluster.elected(&live).await;
        if cluster.get(winner).execute(put("round", [round])).await.is_ok() {
            gaps.push(lost_at.elapsed());
        }
        expected_wins += usize::from(winner == expected);
        println!("round {round}: lost {lost:?}, {winner} leads after {:?}", lost_at.elapsed());
        cluster.network.heal();
        cluster.elected(&FIVE).await;
    }
    gaps.sort();
    println!(
        "highest-ranked voter won {expected_wins} of {rounds}; time without a leader: median {:?}, maximum {:?}",
        gaps[gaps.len() / 2],
        gaps[gaps.len() - 1]
    );
    assert_eq!(expected_wins, usize::from(rounds), "rounds that the highest-ranked live voter has won");
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn group_without_a_quorum_has_no_leader_and_keeps_its_term() {
    let mut cluster = Cluster::formed(&FIVE, 5).await;
    cluster.set_stakes(&STAKES).await;
    let leader = cluster.elected(&FIVE).await;
    let term = cluster.status(leader).term;
    let mut lost = vec![leader];
    lost.extend(FIVE.into_iter().filter(|seed| *seed != leader).take(2));
    let live: Vec<u8> = FIVE.into_iter().filter(|seed| !lost.contains(seed)).collect();
    cluster.isolate(&lost);
    cluster.until("the old leader steps down", |cluster| cluster.status(leader).role == GroupRole::Candidate).await;
    // Three times the duration of openraft's own elections.
    tokio::time::sleep(Duration::from_secs(4)).await;
    for seed in FIVE {
        let status = cluster.status(seed);
        assert_eq!(status.term, term, "member {seed} raised the term");
        assert_eq!(status.leader, None, "member {seed} follows a leader");
    }
    assert_eq!(cluster.get(leader).execute(put("a", "1")).await, Err(RequestError::NoLeader));
    assert_eq!(cluster.get(live[0]).confirm_read().await, Err(RequestError::NoLeader));
    assert_eq!(live.len(), 2);
    cluster.network.heal();
    cluster.put("a", "2", &FIVE).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn returning_voter_does_not_depose_the_leader() {
    let mut cluster = Cluster::formed_with_default_timing(&[1, 2, 3], 3).await;
    cluster.set_stakes(&[(1, 1), (2, 10), (3, 100)]).await;
    let leader = cluster.elected(&[1, 2, 3]).await;
    let term = cluster.status(leader).term;
    // The highest-ranked follower is the most likely to campaign.
    let away = [3, 2].into_iter().find(|seed| *seed != leader).unwrap();
    let rest: Vec<u8> = [1, 2, 3].into_iter().filter(|seed| *seed != away).collect();
    cluster.isolate(&[away]);
    cluster.until("the isolated voter has no leader", |cluster| cluster.status(away).leader.is_none()).await;
    cluster.put("a", "1", &rest).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    cluster.network.heal();
    cluster.until("the returning voter is up to date", |cluster| cluster.holds(away, "a", "1")).await;
    assert_eq!(cluster.elected(&[1, 2, 3]).await, leader);
    assert_eq!(cluster.status(leader).term, term);
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn leader_hands_over_to_the_highest_ranked_voter_at_shutdown() {
    let mut cluster = Cluster::formed_with_default_timing(&FIVE, 5).await;
    cluster.set_stakes(&STAKES).await;
    let leader = cluster.elected(&FIVE).await;
    let term = cluster.status(leader).term;
    let rest: Vec<u8> = FIVE.into_iter().filter(|seed| *seed != leader).collect();
    cluster.stop(leader).await;
    let successor = cluster.elected(&rest).await;
    assert_eq!(successor, *rest.iter().max().unwrap());
    assert_eq!(cluster.status(successor).term, term + 1, "there was one campaign");
    assert_eq!(cluster.reason_of_leader(rest[0]).await, ElectionReason::LeaderStopped);
    cluster.put("a", "1", &rest).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn highest_ranked_voter_gets_leadership_back() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.set_stakes(&[(1, 1), (2, 100), (3, 10_000)]).await;
    cluster.until("the highest-ranked voter leads", |cluster| cluster.leader_of(&[1, 2, 3]) == Some(3)).await;
    cluster.crash(3).await;
    cluster.elected(&[1, 2]).await;
    assert_eq!(cluster.reason_of_leader(1).await, ElectionReason::LeaderSilent);
    cluster.start(3).await;
    // A leader hands over once per epoch only.
    cluster.observe(&[(1, 1), (2, 100), (3, 10_000)]);
    cluster.until("the highest-ranked voter leads again", |cluster| cluster.leader_of(&[1, 2, 3]) == Some(3)).await;
    assert_eq!(cluster.reason_of_leader(2).await, ElectionReason::HigherRank);
    // Every member returns what the leader observes.
    let ranking = cluster.get(2).ranking().await;
    let found = ranking.members.iter().map(|member| (member.weight.hotkey, member.role, member.health));
    let member = |seed, role| (hotkey(seed), role, MemberHealth::Ready);
    let expected = [member(3, GroupRole::Leader), member(2, GroupRole::Follower), member(1, GroupRole::Follower)];
    assert_eq!((ranking.leader, ranking.successor), (Some(hotkey(3)), Some(hotkey(2))));
    assert_eq!(found.collect::<Vec<_>>(), expected, "{ranking:?}");
    assert_eq!(ranking.elections.last().unwrap().reason, ElectionReason::Created);
    cluster.put("a", "1", &[1, 2, 3]).await;
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn validators_in_distant_regions_keep_their_leader() {
    let cluster = Cluster::formed_with(&[1, 2, 3], 3, TimingProfile::Wan).await;
    cluster.network.set_latency(Duration::from_millis(130));
    cluster.put("a", "1", &[1, 2, 3]).await;
    let (leader, term) = (cluster.elected(&[1, 2, 3]).await, cluster.status(1).term);
    // Six leases.
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!((cluster.leader_of(&[1, 2, 3]), cluster.status(1).term), (Some(leader), term));
    cluster.end().await;
}

#[tokio::test(start_paused = true)]
async fn group_elects_a_leader_in_a_slow_network() {
    let mut cluster = Cluster::formed(&[1, 2, 3], 3).await;
    cluster.network.set_latency(Duration::from_millis(10));
    let leader = cluster.elected(&[1, 2, 3]).await;
    let rest: Vec<u8> = [1, 2, 3].into_iter().filter(|seed| *seed != leader).collect();
    cluster.crash(leader).await;
    cluster.put("a", "1", &rest).await;
    assert_ne!(cluster.status(rest[0]).leader, Some(hotkey(leader)));
    cluster.end().await;
}
