//! Measures a group with two owners and a round-trip time of 100 ms. `e2e/judges/wan.py` runs it.

use std::process::Command;

use e2e::bench::{Good, Measured};

/// Results of [`measure`].
pub(crate) const NAMES: [&str; 3] = ["store_wan_put_ms", "store_wan_elections", "store_wan_failover_s"];

pub(crate) fn measure() -> anyhow::Result<Vec<Measured>> {
    let report = e2e::command::run(&mut Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/judges/wan.py")))?;
    let results: Vec<f64> = report.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    let results: [f64; 3] = results.as_slice().try_into()?;
    let row =
        |((name, ours), (unit, bar))| Measured { name, unit, ours, baseline: None, bar: Some((Good::Below, bar)) };
    Ok(NAMES.into_iter().zip(results).zip([("ms", 250.0), ("", 0.0), ("s", 7.0)]).map(row).collect())
}
