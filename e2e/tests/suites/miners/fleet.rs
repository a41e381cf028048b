//! One `kubectl apply` for ten miners.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::wait::{holds_for, wait_until};
use serde_json::{Value, json};

use super::program::{miner, plugin, until_working, validator};
use crate::wallet::subnet::{Chain, Subnet, image};
use crate::world::condition_of;

const MINERS: [&str; 10] =
    ["miner", "miner1", "miner2", "miner3", "miner4", "miner5", "miner6", "miner7", "miner8", "miner9"];
/// Ten starts of the SDK, one after the other.
const ROLLOUT_PATIENCE: Duration = Duration::from_mins(15);

/// A look costs eleven calls of `kubectl`. The SDK needs longer than this to start.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

struct Fleet {
    subnet: Subnet,
    image: String,
    most_down: usize,
    /// The pods that have had the release with errors.
    reached: BTreeSet<String>,
}

impl Fleet {
    fn apply(&self, fault: &str) -> Result<()> {
        let mut spec = miner(&self.image, fault);
        // The default is 75 blocks, which take only 38 seconds on this chain.
        spec["watchdog"] = json!({ "trialEpochs": 1, "retries": false });
        MINERS.iter().try_for_each(|name| self.subnet.deploy(name, spec.clone()))
    }

    /// Returns the number of miners that answer with this release. It asks the sidecars, because a status can be late.
    fn look(&mut self, release: &str) -> Result<usize> {
        std::thread::sleep(LOOK_INTERVAL);
        let pods = self.subnet.get("pods")?;
        let listed_s = std::time::UNIX_EPOCH.elapsed()?.as_secs();
        let (mut up, mut answering, mut seen) = (0, 0, Vec::new());
        for pod in pods["items"].as_array().context("no pods")? {
            let name = pod["metadata"]["name"].as_str().context("no name")?;
            let mut env = pod["spec"]["containers"][0]["env"].as_array().into_iter().flatten();
            let Some(fault) = env.find(|variable| variable["name"] == "FAULT") else { continue };
            if fault["value"] == "errors" {
                self.reached.insert(name.into());
            }
            let status = self.subnet.fetch(name, 28471, "/v1/status").unwrap_or_default();
            let status: Value = serde_json::from_str(&status).unwrap_or_default();
            let state = status["serving"]["state"].as_str().unwrap_or_default().to_lowercase();
            // A pod of this list that has stopped since then was up when the list was made. On a busy machine, the next pod can
            // respond in its place.
            let is_next_pod = status["serving"]["requests"]["started_s"].as_u64() >= Some(listed_s);
            let was_up =
                (state.is_empty() || is_next_pod) && pod["metadata"]["deletionTimestamp"].is_null() && is_ready(pod);
            up += usize::from(was_up || ["listening", "answering"].contains(&&*state));
            answering += usize::from(state == "answering" && fault["value"] == release);
            seen.push(format!("{name}: {state}"));
        }
        if MINERS.len() - up > self.most_down {
            eprintln!("with `{release}`, {up} miners are up: {seen:?}");
        }
        self.most_down = self.most_down.max(MINERS.len() - up);
        Ok(answering)
    }

    fn until_all_answer(&mut self, release: &str) -> Result<()> {
        wait_until(ROLLOUT_PATIENCE, &format!("all miners to answer with `{release}`"), || {
            let answering = self.look(release)?;
            ensure!(answering == MINERS.len(), "{answering} answer");
            Ok(())
        })
    }
}

fn is_ready(pod: &Value) -> bool {
    condition_of(pod, "Ready").is_ok_and(|(status, ..)| status == "True")
}

/// The most miners that are down at once during a good and a bad change.
pub(crate) fn most_down() -> Result<usize> {
    let image = image("bittensor-10")?;
    let chain = Chain { miners: &MINERS[1..], ..Chain::default() };
    let subnet = Subnet::start_chain("ten-miners", &json!({ "tempo": 200 }), &chain)?;
    let mut fleet = Fleet { subnet, image, most_down: 0, reached: BTreeSet::new() };
    fleet.apply("none")?;
    fleet.subnet.deploy("validator", validator(&fleet.image))?;
    fleet.until_all_answer("none")?;
    MINERS.iter().try_for_each(|name| until_working(&fleet.subnet, name))?;
    fleet.most_down = 0;

    fleet.apply("none-either")?;
    fleet.until_all_answer("none-either")?;
    MINERS.iter().try_for_each(|name| until_working(&fleet.subnet, name))?;

    fleet.apply("errors")?;
    wait_until(ROLLOUT_PATIENCE, "the rollback", || {
        let answering = fleet.look("none-either")?;
        ensure!(!fleet.reached.is_empty() && answering == MINERS.len(), "{answering} answer with the old release");
        Ok(())
    })?;
    holds_for(Duration::from_secs(45), "the old release", || {
        ensure!(fleet.look("none-either")? == MINERS.len(), "{}", plugin(&fleet.subnet, &["status"])?);
        Ok(())
    })?;
    ensure!(fleet.reached.len() == 1, "the release has reached {:?}", fleet.reached);
    let canary = fleet.reached.first().and_then(|pod| pod.strip_prefix("miner-")).context("no pod")?;
    let why = plugin(&fleet.subnet, &["why", &format!("miner/{canary}")])?;
    ensure!(why.contains("does not answer requests from validators"), "{why}");
    Ok(fleet.most_down)
}

#[test]
#[ignore = "needs a cluster"]
fn ten_miners_change_one_at_a_time_and_a_bad_release_reaches_one() -> Result<()> {
    let most_down = most_down()?;
    ensure!(most_down == 1, "{most_down} miners were down at once");
    Ok(())
}
