//! Tests `logs` without a name, which reads several logs at once.

use anyhow::{Result, ensure};
use e2e::command;

use super::mycelium;
use crate::world::{NAMESPACE, World};

#[test]
#[ignore = "needs a cluster"]
fn logs_of_all_workloads_are_printed_one_after_the_other() -> Result<()> {
    let world = World::current()?;
    let text = command::run(&mut mycelium(&world, NAMESPACE, &["logs", "--container=sidecar", "--tail=3"])?)?;
    let mut names: Vec<&str> = text.lines().filter_map(|line| Some(line.split_once(" | ")?.0)).collect();
    names.dedup();
    // Validators come first. Other tests can be replacing some of the pods.
    ensure!(names.is_sorted_by_key(|name| (name.starts_with("miner/"), *name)) && names.len() > 4, "{text}");
    Ok(())
}
