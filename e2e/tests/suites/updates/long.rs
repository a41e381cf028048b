//! Measures the cost of a bad release with `trialEpochs: 1`, on a commit-reveal chain whose epochs are longer than a
//! pod's startup.
//!
//! The chain has no rate limit. After being rate limited, a sidecar spaces its calls seconds apart, but an extrinsic on
//! this chain lives for only a few seconds. `failover::releases` uses mainnet's rate limit and block time.

use anyhow::{Context as _, Result, bail};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::follower::{CRASHES, Follower, IDLES, VALIDATOR, WORKS, together};
use super::registry::Registry;
use crate::wallet::subnet::{PATIENCE, Subnet};

/// A minute and a quarter. The operator gives each pod at least a minute.
const TEMPO: u64 = 150;

/// Epochs without weights after a release that crashes, one that sets no weights, and one whose commit the chain rejects.
pub(crate) fn epochs_missed() -> Result<Vec<u32>> {
    let registry = Registry::start(false)?;
    let start = |name: &str| {
        let rules = json!({ "tempo": TEMPO, "weights_rate_limit": 1, "commit_reveal": true });
        let subnet = Subnet::start_with(name, &rules)?;
        Follower::with(subnet, &registry, WORKS, |spec| {
            spec["updates"] = json!({ "intervalSeconds": 10 });
            spec["watchdog"] = json!({ "retries": false, "trialEpochs": 1 });
        })
    };
    let missed = |name: &str, program: &str, cause: &str| {
        let follower = start(name)?;
        epochs_between(&follower, follower.survive("1.0.0", program, cause)?)
    };
    let rejected = || {
        let follower = start("rejected")?;
        let digest = follower.repository.release("1.0.0", &WORKS.replace("version_key=9", "version_key=5"))?;
        let before = until_first_commit(&follower)?;
        // The sidecar would not commit weights that the subnet refuses already.
        follower.raise_version_key()?;
        // The next commit can be refused before the sidecar has seen the chain drop this one.
        let is_refused = follower.until_reason("UpdateFailed")?.contains("the chain rejects its version key");
        let cause = if is_refused { "version key" } else { "the chain dropped the commit" };
        let (_, after) = follower.until_rolled_back(&digest, cause)?;
        epochs_between(&follower, (before, after))
    };
    together([&|| missed("crash", CRASHES, "`main`"), &|| missed("idle", IDLES, "did not set weights"), &rejected])
}

/// Waits until a pod on trial has made a commit, and returns the block of the commit before it.
fn until_first_commit(follower: &Follower) -> Result<u64> {
    let mut before = 0;
    wait_until(PATIENCE, "a commit of the new pod", || {
        let watchdog = follower.subnet.get(VALIDATOR)?["status"]["watchdog"].take();
        let newest = watchdog["newestWeightsBlock"].as_u64().context("no weights")?;
        let started = watchdog["startedBlock"].as_u64().filter(|_| watchdog["proof"].is_null());
        if started.is_some_and(|started| newest > started) {
            return Ok(before);
        }
        before = newest;
        bail!("{watchdog}")
    })
}

/// Epochs without a commit between those of two blocks.
#[expect(clippy::print_stdout, reason = "the blocks explain the result")]
fn epochs_between(follower: &Follower, (before, after): (u64, u64)) -> Result<u32> {
    let metagraph: Value =
        serde_json::from_str(&follower.subnet.fetch("validator-validator", 9100, "/v1/metagraph")?)?;
    let step = metagraph["last_step"].as_u64().context("the metagraph has no last_step")?;
    let epoch = |block: u64| (block + TEMPO - step % TEMPO) / TEMPO;
    println!("{}: weights in the blocks {before} and {after}, an epoch in block {step}", follower.subnet.name());
    Ok(u32::try_from((epoch(after) - epoch(before)).saturating_sub(1))?)
}
