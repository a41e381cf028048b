//! The main user's fleet follows a TLS registry, under mainnet's rules. One subnet receives a good release, one a
//! release that crashes, and one a release that does not set weights.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use serde_json::{Value, json};

use super::fleet::{CHECKOUT, CLUSTER, Chain, Fleet, PUBLIC_TEMPO};
use super::machines::{Machines, condition, text};
use super::observer::PROGRAM;
use crate::updates::registry::Registry;
use crate::world::SYSTEM;

/// Six epochs. A pod is proven when the chain has revealed its commit.
const EPOCHS: Duration = Duration::from_secs(6 * 12 * PUBLIC_TEMPO);
/// Runs the validator of the SDK.
const WORKS: &str = "import os; os.execvp('python3', ['python3', 'validator.py', '--interval=145'])";

/// Sets `caBundle.name` of the chart.
fn trust(config_map: &str) -> Result<()> {
    let upgrade = ["helm", "upgrade", "mycelium", "charts/mycelium", "--reuse-values", "--wait", "--namespace", SYSTEM];
    let value = format!("--set=caBundle.name={config_map}");
    command::run(Command::new(CLUSTER).args(upgrade).arg(value).current_dir(CHECKOUT)).map(drop)
}

/// A validator as its status shows it.
pub(super) struct Observed {
    image: String,
    reason: String,
    message: String,
    watchdog: Value,
}

impl Observed {
    pub(super) fn of(fleet: &Fleet, name: &str) -> Result<Self> {
        let pod = fleet.get("pod", &format!("validator-{name}"))?;
        let mut node = fleet.get("validator", name)?;
        let current = condition(&node, "ImageCurrent");
        Ok(Self {
            image: text(&pod["status"]["containerStatuses"][0]["imageID"]).to_owned(),
            reason: text(&current["reason"]).to_owned(),
            message: text(&current["message"]).to_owned(),
            watchdog: node["status"]["watchdog"].take(),
        })
    }

    /// Fails unless a pod with this digest has set weights that the chain has revealed.
    pub(super) fn is_proven(&self, digest: &str, reason: &str) -> Result<()> {
        let Self { image, watchdog, message, .. } = self;
        ensure!(self.reason == reason, "{}: {message} {watchdog}", self.reason);
        ensure!(image.contains(digest), "the pod runs {image}");
        let (started, weights) = (watchdog["startedBlock"].as_u64(), watchdog["newestWeightsBlock"].as_u64());
        ensure!(watchdog["proof"] == "Weights" && started.is_some() && weights >= started, "{watchdog}");
        Ok(())
    }
}

fn follow(fleet: &Fleet, registry: &Registry) -> Result<()> {
    let releases = [
        ("a", format!("{WORKS}# 1.1"), None),
        ("b", "raise SystemExit('this release is broken')".to_owned(), Some("`validator`")),
        ("c", "import signal; signal.pause()".to_owned(), Some("did not set weights")),
    ];
    registry.create_login(&fleet.machines.kubectl, fleet.namespace())?;
    let mut firsts = Vec::new();
    for (name, ..) in &releases {
        let repository = registry.repository(name, &fleet.image)?;
        let digest = repository.release("1.0.0", WORKS)?;
        let program = json!({ "name": PROGRAM, "image": format!("{}:1.0.0", repository.name) });
        let pod = json!({ "containers": [program], "imagePullSecrets": [{ "name": "login" }] });
        let updates = json!({ "versions": "^1", "intervalSeconds": 10 });
        // With such short epochs, the next try of one bad release would fall into the checks of another.
        // The default trial would take 12 of them.
        let watchdog = json!({ "retries": false, "trialEpochs": (*name == "c").then_some(1) });
        fleet.deploy(name, &json!({ "updates": updates, "watchdog": watchdog, "template": { "spec": pod } }))?;
        firsts.push((repository, digest));
    }

    fleet.until("the operator to refuse the certificate", || {
        let Observed { reason, message, .. } = Observed::of(fleet, "a")?;
        ensure!(reason == "RegistryUnreachable" && message.contains("UnknownIssuer"), "{reason}: {message}");
        Ok(())
    })?;
    trust(fleet.namespace())?;
    for ((name, ..), (_, digest)) in releases.iter().zip(&firsts) {
        fleet.within(EPOCHS, &format!("two weights of {name}"), || {
            let observed = Observed::of(fleet, name)?;
            ensure!(observed.watchdog["intervalBlocks"].is_u64(), "{}", observed.watchdog);
            observed.is_proven(digest, "AsExpected")
        })?;
    }

    let mut digests = Vec::new();
    for ((_, program, _), (repository, _)) in releases.iter().zip(&firsts) {
        digests.push(repository.release("1.1.0", program)?);
    }
    let mut commits = releases.each_ref().map(|_| Vec::new());
    fleet.within(2 * EPOCHS, "the update and both rollbacks", || {
        let mut results = Vec::new();
        for (index, (name, _, cause)) in releases.iter().enumerate() {
            results.push(Observed::of(fleet, name).and_then(|observed| {
                commits[index].extend(observed.watchdog["newestWeightsBlock"].as_u64());
                commits[index].dedup();
                let Some(cause) = cause else { return observed.is_proven(&digests[index], "AsExpected") };
                observed.is_proven(&firsts[index].1, "UpdateFailed")?;
                let message = observed.message;
                ensure!(message.contains(&digests[index]) && message.contains(cause), "{message}");
                Ok(())
            }));
        }
        results.into_iter().collect::<Result<()>>()
    })?;

    for ((name, ..), commits) in releases.iter().zip(commits) {
        let step = fleet.until("the metagraph", || {
            fleet.active(name)?.get("/v1/metagraph")?["last_step"].as_u64().context("it has no last_step")
        })?;
        let epoch = |block: u64| (block + PUBLIC_TEMPO - step % PUBLIC_TEMPO) / PUBLIC_TEMPO;
        let gaps = commits.windows(2).map(|pair| (epoch(pair[1]) - epoch(pair[0])).saturating_sub(1));
        let missed: u64 = gaps.sum();
        fleet.say(&format!("{name}: commits in {commits:?}, an epoch in {step}, epochs missed: {missed}"));
        // The trial lasts an epoch and a half. Behind the rate limit, the SDK needs most of another short epoch for its first commit.
        ensure!(missed <= 2, "{name} has missed {missed} epochs");
    }
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn bad_releases_of_unmodified_programs_are_rolled_back_behind_a_rate_limit() -> Result<()> {
    Fleet::run_on(Machines::open()?, Chain::Public, |fleet| {
        let registry = Registry::start(true)?;
        let file = format!("--from-file={}", registry.authority.as_ref().context("no TLS")?.display());
        fleet.machines.kubectl.run(&["--namespace", SYSTEM, "create", "configmap", fleet.namespace(), &file])?;
        let followed = follow(fleet, &registry);
        trust("").and(followed)
    })
}
