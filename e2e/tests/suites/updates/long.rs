//! The cost of a bad release, on a chain whose epochs are longer than the start of a pod.

use anyhow::{Context as _, Result, ensure};
use e2e::bench::{Good, Measured};
use serde_json::{Value, json};

use super::{CRASHES, Follower, IDLES, Registry, together};

/// A minute and a quarter. The operator gives each pod at least a minute.
const TEMPO: u64 = 150;

#[test]
#[ignore = "needs a cluster"]
fn bad_release_costs_at_most_one_epoch() -> Result<()> {
    let registry = Registry::start()?;
    let missed = |name: &str, program: &str, cause: &str| {
        let follower = Follower::start(&registry, name, TEMPO, json!({ "intervalSeconds": 10 }))?;
        let (before, after) = follower.survive("1.0.0", program, cause)?;
        let metagraph: Value =
            serde_json::from_str(&follower.subnet.fetch("validator-validator", 9100, "/v1/metagraph")?)?;
        let step = metagraph["last_step"].as_u64().context("the metagraph has no last_step")?;
        // Weights count in the first epoch after their block.
        let epoch = |block: u64| (block + TEMPO - step % TEMPO) / TEMPO;
        println!("{name}: weights in the blocks {before} and {after}, an epoch in block {step}");
        Ok(u32::try_from((epoch(after) - epoch(before)).saturating_sub(1))?)
    };
    let worst =
        together([&|| missed("crash", CRASHES, "`main`"), &|| missed("idle", IDLES, "no weights")])?.into_iter().max();
    let ours = worst.context("nothing was measured")?.into();
    let row =
        Measured { name: "bad_release_epochs_missed", unit: "", ours, baseline: None, bar: Some((Good::Below, 1.0)) };
    println!("{row}");
    ensure!(row.passes(), "{row}");
    Ok(())
}
