//! Compares two update policies over months of simulated time: the operator's lifecycle, and Watchtower, which pulls
//! and restarts without checking the result.
//!
//! Both policies receive the same seeded releases. A month has 216,000 blocks, which is too many for simulating the
//! whole operator. This module therefore calls `lifecycle::decide` with a model of the kubelet, sidecar and chain, and
//! `releases` covers the rest.

mod kubernetes;
mod subnet;

use std::collections::BTreeMap;

use serde_json::json;

use self::kubernetes::Kubernetes;
use self::subnet::{CUTOFF, EPISODE, Program, Subnet, TEMPO};
use super::number;

/// Both policies check the registry every five minutes.
const POLL: u64 = 25;

trait Policy {
    fn step(&mut self, subnet: &Subnet, block: u64);
    fn program(&self) -> &Program;
}

struct Watchtower {
    program: Program,
    /// The release that is being pulled, and the block at which the pull finishes.
    pull: Option<(usize, u64)>,
}

impl Policy for Watchtower {
    fn step(&mut self, subnet: &Subnet, block: u64) {
        let newest = subnet.newest(block);
        if block.is_multiple_of(POLL) && self.program.release != Some(newest) {
            self.pull.get_or_insert((newest, block + subnet.releases[newest].download));
        }
        if let Some((release, _)) = self.pull.take_if(|(_, end)| block >= *end) {
            self.program.start(release, block + 1);
        }
        self.program.step(subnet, block);
    }

    fn program(&self) -> &Program {
        &self.program
    }
}

/// The cost of an episode under one policy. Durations are in blocks.
#[derive(Debug)]
struct Cost {
    /// Time from the publication of the episode's last release, which is always good, to that release's first weights.
    delay: u64,
    /// Time during which the last weights were older than the activity cutoff.
    past_cutoff: u64,
    restarts: u64,
    /// Number of times that weights were set with an older scoring after a release with a newer one had run.
    outdated_weights: usize,
}

fn play(subnet: &Subnet, policy: &mut impl Policy) -> Vec<Cost> {
    // The first episode has no release.
    (1..EPISODE).for_each(|block| policy.step(subnet, block));
    let mut costs = Vec::new();
    for start in (1..=subnet.episodes.len() as u64).map(|episode| episode * EPISODE) {
        let (starts, mut past_cutoff) = (policy.program().starts, 0);
        for block in start..start + EPISODE {
            policy.step(subnet, block);
            past_cutoff += u64::from(policy.program().last_weights() < Some(block - CUTOFF));
        }
        let (program, newest) = (policy.program(), subnet.newest(start + EPISODE - 1));
        let first = program.accepted.iter().find(|(_, release)| **release == newest);
        let works = program.release == Some(newest) && program.last_weights() >= Some(start + EPISODE - TEMPO);
        costs.push(Cost {
            delay: first.filter(|_| works).map_or(u64::MAX, |(block, _)| block - subnet.releases[newest].published),
            past_cutoff,
            restarts: program.starts - starts,
            outdated_weights: program.outdated.range(start..).count(),
        });
    }
    costs
}

#[test]
fn the_newest_release_runs_in_the_end_if_it_works_under_watchtower() {
    let (first, count) = match number("SEED") {
        Some(seed) => (seed, 1),
        None => (number("TEST_SEED").unwrap_or(0), number("SEEDS").unwrap_or(3)),
    };
    // For each kind of release: the delay, time past the cutoff and restarts, first for Mycelium and then for
    // Watchtower.
    let mut rows: BTreeMap<&str, Vec<[[u64; 3]; 2]>> = BTreeMap::new();
    for seed in (0..count).map(|index| first.wrapping_add(index)) {
        let subnet = Subnet::draw(seed);
        // Docker's restart backoff is at most one minute.
        let theirs = play(&subnet, &mut Watchtower { program: Program::new(5), pull: None });
        let mut kubernetes = Kubernetes::new(&subnet);
        let ours = play(&subnet, &mut kubernetes);
        assert_eq!(kubernetes.program().lost_scores, 0, "SEED={seed}: {:#?}", kubernetes.trace);
        for (index, ((kind, ours), theirs)) in subnet.episodes.iter().zip(ours).zip(theirs).enumerate() {
            let (episode, row) = (index as u64 + 1, subnet.row(index));
            let trace = kubernetes.trace.iter().filter(|(block, _)| block / EPISODE == episode).collect::<Vec<_>>();
            let context = format!(
                "SEED={seed}, {kind:?} in episode {episode}, {ours:?}, {theirs:?}, {:?}: {trace:#?}",
                subnet.habits
            );
            assert!(theirs.delay < EPISODE, "the model is wrong: {context}");
            assert!(ours.delay < EPISODE && ours.restarts <= 9, "{context}");
            if matches!(row, "good" | "large" | "mandatory" | "slow" | "mandatory_slow" | "half_cutoff") {
                // Starting three blocks later can miss the point in the epoch at which the validator sets weights.
                assert!(ours.restarts == 1 && ours.delay <= theirs.delay + TEMPO, "{context}");
                assert_eq!(ours.outdated_weights, 0, "{context}");
            }
            if matches!(row, "crashing" | "silent" | "silent_long" | "hotfix") {
                assert_eq!(ours.past_cutoff, 0, "{context}");
            }
            rows.entry(row).or_default().push([ours, theirs].map(|cost| [cost.delay, cost.past_cutoff, cost.restarts]));
        }
    }
    println!("costs: {}", json!(rows));
}
