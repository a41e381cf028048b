//! Validators follow a private registry, which receives a good release, a release that crashes, and a release that runs
//! but does not set weights.
//!
//! Each release has its own chain and Network, so the tests run in parallel.

mod circumstances;
mod follower;
mod long;
pub(crate) mod registry;

use std::thread;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use self::follower::{CRASHES, Follower, IDLES, POD, WORKS, together};
use self::registry::Registry;

#[test]
#[ignore = "needs a cluster"]
fn good_release_stays_and_bad_ones_are_rolled_back() -> Result<()> {
    const TEMPO: u64 = 16;
    let registry = Registry::start(false)?;
    let good = || {
        // Only the version key can start a check in time.
        let follower = Follower::start(&registry, "good", TEMPO, json!({ "versions": "^1", "intervalSeconds": 3600 }))?;
        follower.until_reason("AsExpected")?;
        follower.repository.release("2.0.0", CRASHES)?;
        let digest = follower.repository.release("v1.1.0", &format!("{WORKS}# 1.1"))?;
        follower.raise_version_key()?;
        follower.until_weights_of(&digest)?;
        follower.until_reason("AsExpected")?;
        Ok(follower)
    };
    let bad = |name: &str, tag: &str, updates: Value, (program, cause): (&str, &str)| {
        let follower = Follower::start(&registry, name, TEMPO, updates)?;
        follower.survive(tag, program, cause)?;
        Ok(follower)
    };
    let followers = together([
        &good,
        &|| bad("crash", "1.0.1", json!({ "versions": "^1", "intervalSeconds": 10 }), (CRASHES, "`main`")),
        // The tag moves.
        &|| bad("idle", "1.0.0", json!({ "intervalSeconds": 10 }), (IDLES, "did not set weights")),
        &|| circumstances::download_and_hotfix(&registry),
    ])?;

    let follower = &followers[2];
    let pod = || follower.subnet.get(POD).map(|mut pod| pod["metadata"]["uid"].take());
    let before = pod()?;
    registry.stop();
    let message = follower.until_reason("RegistryUnreachable")?;
    ensure!(message.contains(&registry.address) && pod()? == before, "{message}");
    thread::scope(|scope| followers.into_iter().for_each(|follower| drop(scope.spawn(|| drop(follower)))));
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn long_warm_ups_outages_and_new_flags_keep_no_good_release_away() -> Result<()> {
    let registry = &Registry::start(false)?;
    together([
        &|| circumstances::warm_up(registry),
        &|| circumstances::outage(registry, false),
        &|| circumstances::outage(registry, true),
        &|| circumstances::new_flag(registry),
        &|| circumstances::quota(registry),
        &|| circumstances::several_images(registry),
    ])
    .map(drop)
}

#[test]
#[ignore = "needs a cluster"]
fn income_is_kept_through_slow_releases_and_rollbacks() -> Result<()> {
    let registry = &Registry::start(false)?;
    together([
        &|| circumstances::longer_warm_up(registry),
        &|| circumstances::converted_scores(registry),
        &|| circumstances::undone_trial(registry),
        &|| circumstances::equal_image_and_side_container(registry),
        &|| circumstances::hang(registry),
    ])
    .map(drop)
}

#[test]
#[ignore = "needs a cluster"]
fn long_epochs_lose_at_most_one_to_a_bad_release() -> Result<()> {
    let missed = long::epochs_missed()?;
    ensure!(missed.iter().all(|epochs| *epochs <= 1), "{missed:?}");
    Ok(())
}
