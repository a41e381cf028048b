//! Compares what each kind of release costs under Mycelium and under Watchtower's update policy.
//!
//! The figures come from the operator's simulation. They depend only on its seeds, so it is built with the test
//! profile.

use std::collections::BTreeMap;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result};
use e2e::bench::{Baseline, Bench, Good, Measured, run};
use e2e::command;

/// Subnets. Each gets one release of each kind.
const SEEDS: &str = "50";
const TEMPO: f64 = 360.0;
/// The rows of the simulation: releases that work at once, bad ones after a program with a short warm-up, and the rest.
const GOOD: [&str; 6] = ["good", "large", "mandatory", "slow", "mandatory_slow", "half_cutoff"];
const BAD: [&str; 3] = ["crashing", "silent", "silent_long"];
const OTHERS: [&str; 5] = ["migrating", "converting", "outage", "hotfix", "bad_long_warm_up"];
/// In the order of the simulation's report, with their units.
const MEASURES: [(&str, &str); 3] = [("delay", "epochs"), ("expired", "epochs"), ("restarts", "")];

fn main() -> ExitCode {
    let names: Vec<&str> = rows().flat_map(|row| MEASURES.map(|(measure, _)| name(row, measure))).collect();
    run(vec![Bench::new(&names, costs)])
}

fn rows() -> impl Iterator<Item = &'static str> {
    GOOD.into_iter().chain(BAD).chain(OTHERS)
}

fn name(row: &str, measure: &str) -> &'static str {
    format!("updates_{row}_{measure}").leak()
}

fn costs() -> Result<Vec<Measured>> {
    let mut test = Command::new("cargo");
    test.args(["test", "--quiet", "--workspace", "--lib", "--", "--nocapture", "simulation::watchtower::"]);
    // Cargo has set these for this program. The build script of ring watches them, so half of the workspace would be compiled again.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            test.env_remove(name);
        }
    }
    let output = command::run(test.env("SEEDS", SEEDS).env("TEST_SEED", "0").env_remove("SEED"))?;
    let line = output.lines().find_map(|line| line.strip_prefix("costs: ")).context("the simulation has no result")?;
    let report: BTreeMap<String, Vec<[[f64; 3]; 2]>> = serde_json::from_str(line)?;

    let mut all = Vec::new();
    for row in rows() {
        let releases = report.get(row).with_context(|| format!("no release for {row}"))?;
        let count = f64::from(u32::try_from(releases.len())?);
        for (index, (measure, unit)) in MEASURES.into_iter().enumerate() {
            let divisor = if unit == "epochs" { count * TEMPO } else { count };
            let [ours, theirs] = [0, 1].map(|side| releases.iter().map(|one| one[side][index]).sum::<f64>() / divisor);
            let ratio_max = match measure {
                "delay" if GOOD.contains(&row) => Some((theirs + 0.5) / theirs),
                "delay" if row == "converting" => Some(5.0 / theirs),
                "expired" if BAD.contains(&row) => Some(0.0),
                "restarts" if GOOD.contains(&row) => Some(1.0),
                _ => None,
            };
            let baseline = Some(Baseline::new("Watchtower", theirs));
            let bar = ratio_max.map(|ratio| (Good::Below, ratio));
            all.push(Measured { name: name(row, measure), unit, ours, baseline, bar });
        }
    }
    Ok(all)
}
