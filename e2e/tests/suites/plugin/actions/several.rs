//! Tests commands that act on several validators and miners.

use anyhow::{Result, ensure};
use e2e::command;

use super::{fails, spec, succeeds};
use crate::plugin::mycelium;
use crate::wallet::subnet::Subnet;

const PODS: [&str; 2] = ["pod/validator-validator", "pod/validator-second"];

fn sorted_lines(text: &str) -> Vec<&str> {
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[test]
#[ignore = "needs a cluster"]
fn command_continues_after_a_failure_and_all_asks_first() -> Result<()> {
    let subnet = &Subnet::start("several")?;
    for name in ["validator", "second", "miner"] {
        subnet.deploy(name, spec())?;
    }
    for pod in PODS {
        subnet.until_condition(pod, "Ready", "True")?;
    }
    let uids = || PODS.map(|pod| subnet.get(pod).ok().map(|mut pod| pod["metadata"]["uid"].take()));
    let before = uids();
    fails(subnet, &["stop", "all"], "--all")?;
    fails(subnet, &["stop", "--all"], "nothing was changed")?;
    ensure!(succeeds(subnet, &["update", "--all"])?.is_empty() && uids() == before);

    // The miner is suspended as if another copy were running.
    subnet.run(&["patch", "miner/miner", "--type=merge", r#"--patch={"spec":{"suspend":true}}"#])?;
    let restarted = succeeds(subnet, &["restart", "--all", "--yes"])?;
    ensure!(sorted_lines(&restarted) == ["validator/second restarted", "validator/validator restarted"], "{restarted}");
    ensure!(uids().iter().zip(&before).all(|(now, before)| now != before));

    let mut stop = mycelium(&subnet.world, subnet.name(), &["stop", "validator", "typo", "second"])?;
    let (status, stopped, error) = command::finish(&mut stop, b"")?;
    ensure!(status.code() == Some(1) && error.contains("`stop` has failed for 1 of 3: typo"), "{error}");
    ensure!(sorted_lines(&stopped) == ["validator/second stopped", "validator/validator stopped"], "{stopped}");
    ensure!(uids() == [None, None]);

    let mut start = mycelium(&subnet.world, subnet.name(), &["start", "--all"])?;
    let (status, started, plan) = command::finish(&mut start, b"y\n")?;
    ensure!(status.success() && plan.contains("none: it was not stopped with `stop`"), "{plan}");
    ensure!(sorted_lines(&started) == ["validator/second started", "validator/validator started"], "{started}");
    ensure!(subnet.get("miner/miner")?["spec"]["suspend"] == true);
    Ok(())
}
