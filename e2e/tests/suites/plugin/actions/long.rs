//! Slow tests of commands that need a pod to have passed its trial, or a sidecar to have waited for its Lease.

use anyhow::{Context as _, Result, ensure};
use e2e::image::EXAMPLE;
use e2e::wait::{holds_for, wait_until};
use serde_json::json;

use super::{IDLES, POD, VALIDATOR, deploy, fails, pod, python, spec, succeeds};
use crate::updates::registry::Registry;
use crate::wallet::subnet::{PATIENCE, Subnet};
use crate::world::condition_of;

/// Waits until a pod with these words in its spec has passed its trial.
fn until_proven(subnet: &Subnet, words: &str) -> Result<()> {
    wait_until(PATIENCE, &format!("a working pod with {words}"), || {
        let data = subnet.get(&format!("configmap/{POD}-last-good"))?["data"].take();
        let history: serde_json::Value = serde_json::from_str(data["history.v2.json"].as_str().unwrap_or_default())?;
        let record = format!("{} {}", data["pod.json"], history["working"]["images"]);
        ensure!(record.contains(words), "{record}");
        Ok(())
    })
}

fn until_reason(subnet: &Subnet, type_: &str, reason: &str) -> Result<()> {
    wait_until(PATIENCE, reason, || {
        let (_, found, message) = condition_of(&subnet.get(VALIDATOR)?, type_)?;
        ensure!(found == reason, "{found}: {message}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster"]
fn edit_is_undone_after_its_trial_and_tried_again() -> Result<()> {
    let subnet = Subnet::start("undo")?;
    for release in ["first-release", "second-release"] {
        let mut spec = spec();
        spec["template"]["spec"]["containers"][0]["env"] = json!([{ "name": "RELEASE", "value": release }]);
        deploy(&subnet, spec)?;
        until_proven(&subnet, release)?;
    }
    let release = || python(&subnet, "import os; print(os.environ['RELEASE'])");
    succeeds(&subnet, &["undo", "validator"])?;
    ensure!(release()? == "first-release");
    fails(&subnet, &["undo", "validator"], "already been rolled back")?;
    succeeds(&subnet, &["retry", "validator"])?;
    ensure!(release()? == "second-release");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn update_is_approved_undone_and_tried_again() -> Result<()> {
    let (registry, subnet) = (Registry::start(false)?, Subnet::start("approve")?);
    let repository = registry.repository(subnet.name(), &format!("localhost/{}:{}", EXAMPLE.0, EXAMPLE.1))?;
    let old = repository.release("1.0.0", IDLES)?;
    registry.create_login(&subnet.world.kubectl, subnet.name())?;
    let container = json!({ "name": "main", "image": format!("{}:1.0.0", repository.name) });
    let updates = json!({ "versions": "^1", "intervalSeconds": 10, "plainHttp": true, "requireApproval": true });
    let template = json!({ "spec": { "containers": [container], "imagePullSecrets": [{ "name": "login" }] } });
    deploy(&subnet, json!({ "updates": updates, "template": template }))?;
    until_proven(&subnet, &old)?;
    fails(&subnet, &["approve", "validator"], "no image is waiting")?;
    let runs = |digest: &str| {
        let image = pod(&subnet)?["status"]["containerStatuses"][0]["imageID"].to_string();
        ensure!(image.contains(digest), "the pod runs {image}");
        Ok(())
    };

    let new = repository.release("1.1.0", &format!("{IDLES} # 1.1"))?;
    until_reason(&subnet, "ImageCurrent", "AwaitingApproval")?;
    ensure!(succeeds(&subnet, &["approve", "validator", "--dry-run"])?.contains(&new));
    fails(&subnet, &["approve", "validator", "--digest", &old], &new)?;
    ensure!(subnet.get(VALIDATOR)?["spec"]["updates"]["approvedDigest"].is_null());
    ensure!(succeeds(&subnet, &["approve", "validator", "--timeout=4m"])?.contains(&new));
    runs(&new)?;
    until_proven(&subnet, &new)?;

    succeeds(&subnet, &["undo", "validator"])?;
    until_reason(&subnet, "ImageCurrent", "UpdateFailed")?;
    holds_for(std::time::Duration::from_secs(15), "the old image after the next check", || runs(&old))?;
    succeeds(&subnet, &["retry", "validator", "--timeout=4m"])?;
    runs(&new)
}

#[test]
#[ignore = "needs a cluster"]
fn validator_that_is_deleted_and_applied_again_keeps_its_revision_and_rollback() -> Result<()> {
    let (registry, subnet) = (Registry::start(false)?, Subnet::start("reapply")?);
    let repository = registry.repository(subnet.name(), &format!("localhost/{}:{}", EXAMPLE.0, EXAMPLE.1))?;
    let first = repository.release("1.0.0", IDLES)?;
    registry.create_login(&subnet.world.kubectl, subnet.name())?;
    let container = json!({ "name": "main", "image": format!("{}:1.0.0", repository.name) });
    let mut spec = spec();
    spec["updates"] = json!({ "versions": "^1", "intervalSeconds": 10, "plainHttp": true });
    spec["template"]["spec"] = json!({ "containers": [container], "imagePullSecrets": [{ "name": "login" }] });
    deploy(&subnet, spec.clone())?;
    until_proven(&subnet, &first)?;
    let good = repository.release("1.1.0", &format!("{IDLES} # good"))?;
    until_proven(&subnet, &good)?;
    until_proven(&subnet, &repository.release("1.2.0", &format!("{IDLES} # bad"))?)?;
    succeeds(&subnet, &["undo", "validator"])?;
    until_reason(&subnet, "ImageCurrent", "UpdateFailed")?;

    subnet.run(&["delete", VALIDATOR])?;
    deploy(&subnet, spec)?;
    until_reason(&subnet, "ImageCurrent", "UpdateFailed")?;
    holds_for(std::time::Duration::from_secs(15), "the good image after the next check", || {
        let image = pod(&subnet)?["status"]["containerStatuses"][0]["imageID"].to_string();
        ensure!(image.contains(&good), "the pod runs {image}");
        Ok(())
    })
}

#[test]
#[ignore = "needs a cluster"]
fn sidecar_signs_again_after_the_acknowledgement() -> Result<()> {
    let subnet = Subnet::start("acknowledge")?;
    deploy(&subnet, spec())?;
    subnet.until_condition(VALIDATOR, "Signing", "True")?;
    // The sidecar tolerates an extrinsic whose era began before it took its Lease.
    let block = || {
        let status: serde_json::Value = serde_json::from_str(&subnet.fetch(POD, 9100, "/v1/status")?)?;
        status["chain"]["block"].as_u64().context("the sidecar has no block")
    };
    let held_at = wait_until(PATIENCE, "a block", block)?;
    wait_until(PATIENCE, "later blocks", || (block()? > held_at + 40).then_some(()).context("too early"))?;
    let seed = format!("0x{}", hex::encode(subnet.seed("validator")?));
    let serve =
        ["mycelium-devchain", "tx", "--from", &seed, "serve-axon", "--netuid=7", "--ip=10.0.0.1", "--port=8091"];
    subnet.exec("chain", "chain", &serve)?;
    until_reason(&subnet, "Signing", "ForeignSignerSeen")?;
    ensure!(succeeds(&subnet, &["acknowledge", "validator"])?.contains("is signing again"));
    ensure!(condition_of(&subnet.get(VALIDATOR)?, "Signing")?.1 == "AsExpected");
    Ok(())
}
