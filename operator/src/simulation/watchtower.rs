//! Months of a fleet under two policies: the lifecycle of the operator, and that of Watchtower, which pulls, restarts and never judges.
//!
//! Both get the same seeded releases. A month has 216,000 blocks, which is too long for the whole operator. So this drives
//! `lifecycle::decide` with a model of kubelet, sidecar and chain, and `releases` covers the rest.

mod kubernetes;
mod subnet;

use std::collections::BTreeMap;

use serde_json::json;

use self::kubernetes::Kubernetes;
use self::subnet::{EPISODE, Kind, Program, Subnet, TEMPO};
use super::number;

/// Both policies check the registry every five minutes.
const POLL: u64 = 25;

trait Policy {
    fn step(&mut self, subnet: &Subnet, block: u64);
    fn program(&self) -> &Program;
}

struct Watchtower {
    program: Program,
    /// A release, and the end of its download.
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

/// For each episode: the epochs without accepted weights, and the release that works at its end.
fn play(subnet: &Subnet, policy: &mut impl Policy) -> Vec<(u64, Option<usize>)> {
    let mut episodes = (0..=subnet.episodes.len() as u64).map(|episode| {
        let (start, end) = (episode * EPISODE, (episode + 1) * EPISODE);
        (start.max(1)..end).for_each(|block| policy.step(subnet, block));
        let program = policy.program();
        let has_weights = |epoch: u64| program.accepted.range(epoch * TEMPO..(epoch + 1) * TEMPO).next().is_some();
        let missed = (start / TEMPO..end / TEMPO).filter(|epoch| !has_weights(*epoch)).count();
        (missed as u64, if has_weights(end / TEMPO - 1) { program.release } else { None })
    });
    // The first one has no release.
    episodes.next();
    episodes.collect()
}

#[test]
fn the_newest_release_runs_in_the_end_if_it_works_under_watchtower() {
    let (first, count) = match number("SEED") {
        Some(seed) => (seed, 1),
        None => (number("TEST_SEED").unwrap_or(0), number("SEEDS").unwrap_or(3)),
    };
    // Releases, and the epochs that Mycelium and Watchtower have missed.
    let mut rows: BTreeMap<&str, [u64; 3]> = BTreeMap::new();
    for seed in (0..count).map(|index| first.wrapping_add(index)) {
        let subnet = Subnet::draw(seed);
        // Docker waits a minute at most before a restart.
        let theirs = play(&subnet, &mut Watchtower { program: Program::new(5), pull: None });
        let mut kubernetes = Kubernetes::new(&subnet);
        let ours = play(&subnet, &mut kubernetes);
        for (index, ((kind, ours), theirs)) in subnet.episodes.iter().zip(ours).zip(theirs).enumerate() {
            let episode = index as u64 + 1;
            let trace = kubernetes.trace.iter().filter(|(block, _)| block / EPISODE == episode).collect::<Vec<_>>();
            let context = format!("SEED={seed}, {kind:?} in episode {episode}, {:?}: {trace:#?}", subnet.habits);
            assert_eq!(theirs.1, Some(subnet.newest((episode + 1) * EPISODE - 1)), "the model is wrong: {context}");
            assert_eq!(ours.1, theirs.1, "{context}");
            let pods = trace.iter().filter(|(_, text)| text.starts_with("pod")).count();
            assert!(pods <= if matches!(kind, Kind::Good | Kind::Large) { 1 } else { 9 }, "{pods} pods: {context}");
            assert!(*kind != Kind::Good || ours.0 <= theirs.0 + 1, "{} and {} epochs: {context}", ours.0, theirs.0);
            let row = rows.entry(subnet.row(index)).or_default();
            *row = [row[0] + 1, row[1] + ours.0, row[2] + theirs.0];
        }
    }
    println!("missed epochs: {}", json!(rows));
}
