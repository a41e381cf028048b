//! Tests `doctor` and `why` on unmodified subnet code, with commit-reveal and a rate limit. No Kubernetes node fails
//! here.

use std::process::Command;

use anyhow::{Result, ensure};
use e2e::command;
use serde_json::json;

use super::fleet::{Chain, Fleet, devchain};
use super::machines::Machines;
use crate::beacon::until_doctor_sees_a_pulse;
use crate::plugin::mycelium;
use crate::world::World;

#[test]
#[ignore = "needs a cluster"]
fn doctor_passes_and_why_names_the_version_key_of_a_lost_commit() -> Result<()> {
    Fleet::run_on(Machines::open()?, Chain::FastPublic, |fleet| {
        let world = World { kubectl: fleet.machines.cluster.kubectl() };
        let plugin = |args: &[&str]| command::finish(&mut mycelium(&world, fleet.namespace(), args)?, &[]);
        fleet.deploy("a", &json!({}))?;
        fleet.until("revealed weights", || {
            let watchdog = fleet.get("validator", "a")?["status"]["watchdog"].take();
            ensure!(watchdog["proof"] == "Weights", "{watchdog}");
            Ok(())
        })?;
        until_doctor_sees_a_pulse(&fleet.endpoint())?;
        let (status, report, error) = plugin(&["doctor", "a", "--python=python3"])?;
        ensure!(status.success(), "{report}{error}");

        let raise = ["tx", "--url", &fleet.endpoint(), "sudo-set", "weights_version_key", "900000000", "--netuid=7"];
        command::run(Command::new(devchain()).args(raise))?;
        fleet.until("the cause of the lost commit", || {
            let (_, answer, error) = plugin(&["why", "a"])?;
            let verdict = answer.lines().next().unwrap_or_default();
            ensure!(verdict.contains("is below 900000000: update the validator"), "{answer}{error}");
            fleet.say(&answer);
            Ok(())
        })
    })
}
