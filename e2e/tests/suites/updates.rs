//! Validators follow a private registry, which gets a good release, one that crashes, and one that runs and sets no weights.
//!
//! Each release has a chain and a Network of its own, so they run at the same time.

mod long;
mod registry;

use std::thread;

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use self::registry::{PASSWORD, Registry, USER, release};
use crate::wallet::subnet::{PATIENCE, Subnet};
use crate::world::condition_of;

const VALIDATOR: &str = "validator/validator";
const POD: &str = "pod/validator-validator";

/// Sets weights once in each epoch.
const WORKS: &str = "
import time
from mycelium.errors import MyceliumError
from mycelium.sidecar import Sidecar
sidecar = Sidecar()
while True:
    try:
        metagraph = sidecar.metagraph()
        if metagraph.neurons[0].last_update <= metagraph.last_step + 1 < metagraph.block:
            sidecar.set_weights({1: 1}, version_key=9)
    except MyceliumError as error:
        print(error)
    time.sleep(1)
";
const CRASHES: &str = "raise SystemExit('this release is broken')";
const IDLES: &str = "import signal; signal.pause()";

/// A validator that runs version 1.0.0 of its repository, and has set weights twice.
struct Follower {
    subnet: Subnet,
    repository: String,
    digest: String,
    spec: Value,
}

impl Follower {
    fn start(registry: &Registry, name: &str, tempo: u64, mut updates: Value) -> Result<Self> {
        let subnet =
            Subnet::start_with(name, &json!({ "tempo": tempo, "weights_rate_limit": 1, "commit_reveal": false }))?;
        let repository = registry.repository(subnet.name())?;
        let digest = release(&repository, "1.0.0", WORKS)?;
        let login = [("server", &*registry.address), ("username", USER), ("password", PASSWORD)];
        let [server, user, password] = login.map(|(flag, value)| format!("--docker-{flag}={value}"));
        subnet.run(&["create", "secret", "docker-registry", "login", &server, &user, &password])?;
        updates["plainHttp"] = json!(true);
        let container = json!({ "name": "main", "image": format!("{repository}:1.0.0") });
        let mut pod = json!({ "containers": [container], "imagePullSecrets": [{ "name": "login" }] });
        crate::wallet::subnet::restrict(&mut pod);
        let signer = json!({ "policy": { "rates": { "weights": { "burst": 4, "everySeconds": 2 } } } });
        subnet.deploy("validator", json!({ "updates": updates, "signer": signer, "template": { "spec": pod } }))?;
        let spec = wait_until(PATIENCE, "two weights", || {
            let mut node = subnet.get(VALIDATOR)?;
            let watchdog = &node["status"]["watchdog"];
            ensure!(watchdog["proof"] == "Weights" && watchdog["intervalBlocks"].is_u64(), "{}", node["status"]);
            Ok(node["spec"].take())
        })?;
        Ok(Self { subnet, repository, digest, spec })
    }

    /// Waits until `ImageCurrent` has this reason, and returns the message.
    fn until_reason(&self, reason: &str) -> Result<String> {
        wait_until(PATIENCE, &format!("the reason {reason}"), || {
            let (_, found, message) = condition_of(&self.subnet.get(VALIDATOR)?, "ImageCurrent")?;
            ensure!(found == reason, "{found}: {message}");
            Ok(message)
        })
    }

    /// Waits until a pod with this digest has set weights, and returns their block.
    fn until_weights_of(&self, digest: &str) -> Result<u64> {
        wait_until(PATIENCE, &format!("weights of {digest}"), || {
            let image = self.subnet.get(POD)?["status"]["containerStatuses"][0]["imageID"].to_string();
            ensure!(image.contains(digest), "the pod runs {image}");
            let node = self.subnet.get(VALIDATOR)?;
            let watchdog = &node["status"]["watchdog"];
            let (started, weights) = (watchdog["startedBlock"].as_u64(), watchdog["newestWeightsBlock"].as_u64());
            ensure!(node["spec"] == self.spec, "the spec was rewritten: {}", node["spec"]);
            ensure!(watchdog["proof"] == "Weights" && started.is_some() && weights >= started, "{watchdog}");
            weights.context("no weights")
        })
    }

    /// Publishes a release that fails for `cause`. Returns the blocks of the last weights before it, and of the first ones after it.
    fn survive(&self, tag: &str, program: &str, cause: &str) -> Result<(u64, u64)> {
        let digest = release(&self.repository, tag, program)?;
        let message = self.until_reason("UpdateFailed")?;
        ensure!(message.contains(&digest) && message.contains(cause), "{message}");
        let before =
            self.subnet.get(VALIDATOR)?["status"]["watchdog"]["newestWeightsBlock"].as_u64().context("no weights")?;
        let after = self.until_weights_of(&self.digest)?;
        ensure!(after > before && self.until_reason("UpdateFailed")? == message, "the release was tried again");
        Ok((before, after))
    }
}

/// Runs the closures at the same time.
fn together<T: Send, const N: usize>(all: [&(dyn Fn() -> Result<T> + Sync); N]) -> Result<Vec<T>> {
    let results =
        thread::scope(|scope| all.map(|one| scope.spawn(one)).map(|thread| thread.join().expect("no step panics")));
    results.into_iter().collect()
}

#[test]
#[ignore = "needs a cluster"]
fn good_release_stays_and_bad_ones_are_rolled_back() -> Result<()> {
    const TEMPO: u64 = 16;
    let registry = Registry::start()?;
    let good = || {
        // Only the version key can start a check in time.
        let follower = Follower::start(&registry, "good", TEMPO, json!({ "versions": "^1", "intervalSeconds": 3600 }))?;
        follower.until_reason("AsExpected")?;
        release(&follower.repository, "2.0.0", CRASHES)?;
        let digest = release(&follower.repository, "v1.1.0", &format!("{WORKS}# 1.1"))?;
        follower.subnet.exec(
            "chain",
            "chain",
            &["mycelium-devchain", "tx", "sudo-set", "weights_version_key", "9", "--netuid=7"],
        )?;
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
        &|| bad("idle", "1.0.0", json!({ "intervalSeconds": 10 }), (IDLES, "no weights")),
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
