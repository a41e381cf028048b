//! Tests miners that are running but losing earnings. `why` and the notifications must name the cause.

use std::fs::{self, File};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::dead_server::Notifications;
use super::program::{miner, plugin, until_working, validator};
use crate::signing::POST_JSON;
use crate::wallet::subnet::{Chain, PATIENCE, Subnet, image};
use crate::world::{SYSTEM, mycelium};

/// A loss of requests needs three periods of two minutes.
const VERDICT_PATIENCE: Duration = Duration::from_mins(12);

/// Waits until the output of the plugin has all these parts.
fn until(subnet: &Subnet, args: &[&str], parts: &[&str]) -> Result<()> {
    let text = wait_until(VERDICT_PATIENCE, &format!("{args:?} to say {parts:?}"), || {
        std::thread::sleep(Duration::from_secs(2));
        let text = plugin(subnet, args)?;
        ensure!(parts.iter().all(|part| text.contains(part)), "{text}");
        Ok(text)
    })?;
    eprintln!("$ {}\n{text}", args.join(" "));
    Ok(())
}

fn tx(subnet: &Subnet, args: &[&str]) -> Result<()> {
    let command = [&["mycelium-devchain", "tx"], args, &["--netuid=7"]].concat();
    wait_until(PATIENCE, args[0], || subnet.exec("chain", "chain", &command)).map(drop)
}

#[test]
#[ignore = "needs a cluster"]
fn each_way_to_lose_requests_has_its_cause() -> Result<()> {
    let rules = json!({ "tempo": 60, "commit_reveal": false, "activity_cutoff_factor_milli": 50_000 });
    let chain = Chain { miners: &["miner-outdated", "miner-nat", "miner-own"], ..Chain::default() };
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_chain("losses", &rules, &chain)?);
    let (mut behind_router, mut own_scheme) = (miner(&image, "none"), miner(&image, "none"));
    // The chain's pod stands for a router that does not forward the port.
    behind_router["axon"]["address"] = subnet.get("pod/chain")?["status"]["podIP"].take();
    behind_router["axon"]["externalPort"] = json!(40123);
    own_scheme["axon"]["gate"]["schemes"] = json!(["Epistula"]);
    subnet.deploy("miner", miner(&image, "none"))?;
    subnet.deploy("miner-outdated", miner(&image, "outdated"))?;
    subnet.deploy("miner-nat", behind_router)?;
    subnet.deploy("miner-own", own_scheme)?;
    subnet.deploy("validator", validator(&image))?;
    // The validator with the most stake goes on paying all miners.
    tx(&subnet, &["add-stake", "--from=//Alice", "--hotkey", &subnet.hotkey("second")?, "--amount=900"])?;
    tx(&subnet, &["remove-stake", "--from=//Alice", "--hotkey", &subnet.hotkey("validator")?, "--amount=3500"])?;
    let second = format!("--from=0x{}", hex::encode(subnet.seed("second")?));
    tx(&subnet, &["set-weights", &second, "--weights=1:1,3:1,4:1,5:1"])?;

    until_working(&subnet, "miner")?;
    wait_until(PATIENCE, "ten answers of the old pod", || {
        let errors = subnet.get("miner/miner")?["status"]["requests"]["serverErrors"].take();
        ensure!(errors["total"].as_u64() >= Some(10), "{errors}");
        Ok(())
    })?;
    let mut flaky = miner(&image, "flaky");
    flaky["watchdog"] = json!({ "trialEpochs": 4, "retries": false });
    subnet.deploy("miner", flaky)?;
    until(&subnet, &["why", "miner/miner"], &["(RolledBack)", "significantly more requests", "status 500"])?;
    until(&subnet, &["logs", "miner/miner", "--failed"], &["the model is not loaded"])?;

    until_working(&subnet, "miner")?;
    let mut truncated = miner(&image, "truncated");
    truncated["watchdog"] = json!({ "trialEpochs": 4, "retries": false });
    subnet.deploy("miner", truncated)?;
    until(&subnet, &["why", "miner/miner"], &["(RolledBack)", "does not answer requests"])?;

    until(&subnet, &["why", "miner-nat"], &["needs attention (AxonUnreachable): the miner receives no requests"])?;
    until(&subnet, &["why", "miner-outdated"], &["needs attention (RequestsLost)", "has answered none", "status 404"])?;
    subnet.until_condition("miner/miner-outdated", "Ready", "True")?;
    until(&subnet, &["why", "miner-own"], &["miner-own works", "scheme_not_accepted", "remove axon.gate"])
}

#[test]
#[ignore = "needs a cluster"]
fn failing_the_largest_validator_is_a_warning() -> Result<()> {
    let chain = Chain { is_slow: true, ..Chain::default() };
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_chain("unserved", &json!({}), &chain)?);
    // Most requests come from the smaller validator, and are answered.
    let mut largest = validator(&image);
    largest["template"]["spec"]["containers"][0]["args"][2] = json!("--interval=30");
    subnet.deploy("miner", miner(&image, &subnet.hotkey("validator")?))?;
    subnet.deploy("validator", largest)?;
    subnet.deploy("second", validator(&image))?;
    let warning = "needs attention (RequestsLost): the miner does not answer validators that hold";
    until(&subnet, &["why", "miner/miner"], &[warning, "status 500", "kubectl mycelium logs miner/miner"])
}

#[test]
#[ignore = "needs a cluster"]
fn burn_is_named_as_the_cause_of_lower_earnings() -> Result<()> {
    let rules =
        json!({ "tempo": 20, "commit_reveal": false, "weights_rate_limit": 0, "activity_cutoff_factor_milli": 50_000 });
    let chain = Chain { miners: &["miner2"], owner: Some("//Bob"), ..Chain::default() };
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_chain("burn", &rules, &chain)?);
    let from = format!("--from=0x{}", hex::encode(subnet.seed("validator")?));
    tx(&subnet, &["set-weights", &from, "--weights=1:1,3:1"])?;
    subnet.deploy("miner", miner(&image, "none"))?;
    wait_until(VERDICT_PATIENCE, "enough epochs for a baseline", || {
        let week = subnet.get("miner/miner")?["status"]["week"].take();
        ensure!(week["epochs"].to_string().matches(';').count() >= 15, "{week}");
        Ok(())
    })?;
    tx(&subnet, &["set-weights", &from, "--weights=1:1,3:1,4:8"])?;
    until(&subnet, &["why", "miner/miner"], &["(EarningsFell)", "the subnet now burns 80%", "you have nothing to fix"])
}

/// Rewards the first miner, and the second one once the file `release` exists. It ends once when the file `crash` appears.
const SCORER: &str = "
print('started \\x07', time.time(), flush=True)
while True:
    if os.path.exists('/tmp/crash'):
        sys.exit('crashed')
    weights = [1, 3] if os.path.exists('/tmp/release') else [3, 1]
    post_json('/v1/weights', {'hotkeys': sys.argv[1:], 'weights': weights})
    time.sleep(5)
";

#[test]
#[ignore = "needs a cluster"]
fn validator_with_old_scoring_is_told_and_keeps_running() -> Result<()> {
    const VALIDATORS: [&str; 5] = ["second", "validator", "third", "fourth", "fifth"];
    let rules =
        json!({ "tempo": 20, "commit_reveal": false, "weights_rate_limit": 0, "activity_cutoff_factor_milli": 50_000 });
    let chain = Chain { miners: &["miner2"], validators: &VALIDATORS[2..], ..Chain::default() };
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_chain("vtrust", &rules, &chain)?);
    let command =
        ["python3", "-c", &format!("{POST_JSON}{SCORER}"), &subnet.hotkey("miner")?, &subnet.hotkey("miner2")?];
    let spec =
        json!({ "template": { "spec": { "containers": [{ "name": "main", "image": image, "command": command }] } } });
    VALIDATORS.iter().try_for_each(|name| subnet.deploy(name, spec.clone()))?;
    let notifications = Notifications::start(&subnet, &image)?;
    let week = || Ok::<Value, anyhow::Error>(subnet.get("validator/second")?["status"]["week"].take());
    let touch = |name: &str, file: &str| {
        subnet.exec(&format!("validator-{name}"), "main", &["python3", "-c", &format!("open({file:?}, 'w')")])
    };
    wait_until(VERDICT_PATIENCE, "the end of the time for a new validator", || {
        let week = week()?;
        ensure!(week.is_object() && week["vtrustJudgedFromBlock"].is_null(), "{week}");
        Ok(())
    })?;

    let pod = subnet.get("pod/validator-second")?["metadata"]["uid"].take();
    VALIDATORS[1..].iter().try_for_each(|name| touch(name, "/tmp/release").map(drop))?;
    let why = ["needs attention (VtrustLow): since", "its vtrust is 0.", "without a volume", "75.00%   25.00%"];
    until(&subnet, &["why", "second"], &why)?;
    until(&subnet, &["why", "third"], &["third works"])?;

    let folder = tempfile::tempdir()?;
    let log = folder.path().join("log");
    let mut follow = mycelium(&subnet.world, subnet.name(), &["logs", "-f"])?.stdout(File::create(&log)?).spawn()?;
    let until_starts = |count: usize| {
        wait_until(PATIENCE, "the starts in the log", || {
            let text = fs::read_to_string(&log)?;
            ensure!(text.matches(r"validator/third | started \u{7}").count() == count, "{text}");
            Ok(())
        })
    };
    let followed = until_starts(1).and_then(|()| touch("third", "/tmp/crash")).and_then(|_| until_starts(2));
    follow.kill()?;
    follow.wait()?;
    followed?;
    until(&subnet, &["logs", "third", "--previous"], &["crashed"])?;
    until(&subnet, &["why", "third"], &["restarts since yesterday: 1"])?;
    touch("third", "/tmp/release")?;

    notifications.until(&[&format!("{}/second needs attention (VtrustLow)", subnet.name())])?;
    let first_epoch = |week: Value| Some(week["epochs"].as_str()?.split(',').next()?.to_owned());
    let before = first_epoch(week()?).context("no epoch")?;
    subnet.world.run(&["--namespace", SYSTEM, "delete", "pod", &subnet.world.operator_pod()?])?;
    touch("second", "/tmp/release")?;
    until(&subnet, &["why", "second"], &["second works"])?;
    ensure!(first_epoch(week()?) == Some(before), "the operator has lost the week");
    ensure!(subnet.get("pod/validator-second")?["metadata"]["uid"] == pod, "a low vtrust has replaced the pod");
    until(&subnet, &["status", "-o", "wide"], &["RESTARTS"])
}
