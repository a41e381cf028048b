//! `kubectl mycelium`, started by kubectl as a plugin. The tests change only their own objects, and run at the same time.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use e2e::command;

use crate::world::{NAMESPACE, World};

/// `kubectl mycelium ARGS` in a namespace. `make build` puts the plugin beside the other programs.
fn mycelium(world: &World, namespace: &str, args: &[&str]) -> Result<Command> {
    let mut command = world.kubectl.command(&[&["mycelium", "--namespace", namespace], args].concat());
    let programs = [Path::new(env!("CARGO_BIN_EXE_mycelium-cluster")), Path::new(command.get_program())];
    let path = std::env::join_paths(programs.iter().filter_map(|program| program.parent()))?;
    command.env("PATH", path);
    Ok(command)
}

#[test]
#[ignore = "needs a cluster"]
fn status_shows_the_subnets_of_one_hotkey() -> Result<()> {
    let table = command::run(&mut mycelium(&World::at_rest()?, NAMESPACE, &["status"])?)?;
    for (name, netuid) in [("validator/val-1", "1"), ("validator/val-sn2", "2")] {
        let row = table.lines().find(|line| line.starts_with(name)).with_context(|| table.clone())?;
        let cells: Vec<_> = row.split_whitespace().collect();
        ensure!(matches!(cells[1..], [found, _, "ago", "in", _, _, _, _] if found == netuid), "{table}");
    }
    Ok(())
}
