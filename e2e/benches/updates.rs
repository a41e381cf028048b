//! Epochs without accepted weights for each kind of release, under Mycelium and under Watchtower's policy.
//!
//! The figures come from the operator's simulation. They depend only on its seeds, so it runs in the profile of the tests.

use std::collections::BTreeMap;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result};
use e2e::bench::{Baseline, Bench, Good, Measured, run};
use e2e::command;

/// Subnets. Each has one month, with one release of each kind.
const SEEDS: &str = "100";
/// The rows of the simulation, after the prefix.
const ROWS: [&str; 11] = [
    "updates_good",
    "updates_crashing",
    "updates_silent",
    "updates_bad_long_warm_up",
    "updates_hotfix",
    "updates_slow",
    "updates_large",
    "updates_migrating",
    "updates_mandatory",
    "updates_mandatory_slow",
    "updates_outage",
];

fn main() -> ExitCode {
    run(vec![Bench::new(&ROWS, missed_epochs)])
}

fn missed_epochs() -> Result<Vec<Measured>> {
    let mut test = Command::new("cargo");
    test.args(["test", "--quiet", "--workspace", "--lib", "--", "--nocapture", "simulation::watchtower::"]);
    let output = command::run(test.env("SEEDS", SEEDS).env("TEST_SEED", "0").env_remove("SEED"))?;
    let line =
        output.lines().find_map(|line| line.strip_prefix("missed epochs: ")).context("the simulation has no result")?;
    let rows: BTreeMap<String, [f64; 3]> = serde_json::from_str(line)?;
    let measure = |name: &'static str| {
        let [releases, ours, theirs] =
            rows.get(&name["updates_".len()..]).with_context(|| format!("no release for {name}"))?;
        let (ours, theirs) = (ours / releases, theirs / releases);
        let ratio_max = match name {
            "updates_good" => Some((theirs + 1.0) / theirs),
            "updates_crashing" | "updates_silent" => Some(0.25),
            _ => None,
        };
        let baseline = Some(Baseline { name: "Watchtower", value: theirs });
        Ok(Measured { name, unit: "epochs", ours, baseline, bar: ratio_max.map(|ratio| (Good::Below, ratio)) })
    };
    ROWS.into_iter().map(measure).collect()
}
