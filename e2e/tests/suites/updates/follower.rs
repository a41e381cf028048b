//! A validator that follows a repository, and the code of its releases.

use std::thread;

use anyhow::{Context as _, Result, ensure};
use e2e::image::EXAMPLE;
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::registry::{Registry, Repository};
use crate::wallet::subnet::{PATIENCE, Subnet};
use crate::world::condition_of;

pub(super) const VALIDATOR: &str = "validator/validator";
pub(super) const POD: &str = "pod/validator-validator";

/// Sets weights once in each epoch.
pub(super) const WORKS: &str = "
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
pub(super) const CRASHES: &str = "raise SystemExit('this release is broken')";
pub(super) const IDLES: &str = "import signal; signal.pause()";

/// A validator that runs version 1.0.0 of its repository, and has set weights twice.
pub(super) struct Follower {
    pub(super) subnet: Subnet,
    pub(super) repository: Repository,
    pub(super) digest: String,
    spec: Value,
}

impl Follower {
    pub(super) fn start(registry: &Registry, name: &str, tempo: u64, updates: Value) -> Result<Self> {
        let rules = json!({ "tempo": tempo, "weights_rate_limit": 1, "commit_reveal": false });
        Self::on(Subnet::start_with(name, &rules)?, registry, updates)
    }

    /// Five of these epochs pass in a minute. So a release that has failed gets no further try, which would disturb the checks.
    pub(super) fn on(subnet: Subnet, registry: &Registry, updates: Value) -> Result<Self> {
        Self::with(subnet, registry, WORKS, |spec| {
            (spec["updates"], spec["watchdog"]) = (updates, json!({ "retries": false }));
        })
    }

    pub(super) fn with(
        subnet: Subnet,
        registry: &Registry,
        program: &str,
        change: impl FnOnce(&mut Value),
    ) -> Result<Self> {
        let repository = registry.repository(subnet.name(), &format!("localhost/{}:{}", EXAMPLE.0, EXAMPLE.1))?;
        let digest = repository.release("1.0.0", program)?;
        registry.create_login(&subnet.world.kubectl, subnet.name())?;
        let container = json!({ "name": "main", "image": format!("{}:1.0.0", repository.name) });
        let mut pod = json!({ "containers": [container], "imagePullSecrets": [{ "name": "login" }] });
        crate::wallet::subnet::restrict(&mut pod);
        let signer = json!({ "policy": { "rates": { "weights": { "burst": 4, "everySeconds": 2 } } } });
        let mut spec = json!({ "signer": signer, "template": { "spec": pod } });
        change(&mut spec);
        spec["updates"]["plainHttp"] = json!(true);
        subnet.deploy("validator", spec)?;
        let spec = wait_until(PATIENCE, "two weights", || {
            let mut node = subnet.get(VALIDATOR)?;
            let watchdog = &node["status"]["watchdog"];
            ensure!(watchdog["proof"] == "Weights" && watchdog["intervalBlocks"].is_u64(), "{}", node["status"]);
            Ok(node["spec"].take())
        })?;
        Ok(Self { subnet, repository, digest, spec })
    }

    /// Lets the subnet refuse weights with a lower version key than that of [`WORKS`].
    pub(super) fn raise_version_key(&self) -> Result<()> {
        let command = ["mycelium-devchain", "tx", "sudo-set", "weights_version_key", "9", "--netuid=7"];
        self.subnet.exec("chain", "chain", &command).map(drop)
    }

    /// Waits until `ImageCurrent` has this reason, and returns the message.
    pub(super) fn until_reason(&self, reason: &str) -> Result<String> {
        wait_until(PATIENCE, &format!("the reason {reason}"), || {
            let (_, found, message) = condition_of(&self.subnet.get(VALIDATOR)?, "ImageCurrent")?;
            ensure!(found == reason, "{found}: {message}");
            Ok(message)
        })
    }

    /// Waits until a pod with this digest has set weights, and returns their block.
    pub(super) fn until_weights_of(&self, digest: &str) -> Result<u64> {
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
    pub(super) fn survive(&self, tag: &str, program: &str, cause: &str) -> Result<(u64, u64)> {
        let digest = self.repository.release(tag, program)?;
        self.until_rolled_back(&digest, cause)
    }

    /// The second half of [`Self::survive`].
    pub(super) fn until_rolled_back(&self, digest: &str, cause: &str) -> Result<(u64, u64)> {
        let message = self.until_reason("UpdateFailed")?;
        ensure!(message.contains(digest) && message.contains(cause), "{message}");
        let before =
            self.subnet.get(VALIDATOR)?["status"]["watchdog"]["newestWeightsBlock"].as_u64().context("no weights")?;
        let after = self.until_weights_of(&self.digest)?;
        ensure!(after > before && self.until_reason("UpdateFailed")?.contains(digest), "the release was tried again");
        Ok((before, after))
    }
}

/// Runs the closures at the same time.
pub(super) fn together<T: Send, const N: usize>(all: [&(dyn Fn() -> Result<T> + Sync); N]) -> Result<Vec<T>> {
    let results =
        thread::scope(|scope| all.map(|one| scope.spawn(one)).map(|thread| thread.join().expect("no step panics")));
    results.into_iter().collect()
}
