//! `kubectl mycelium`, started by kubectl as a plugin. The tests change only their own objects.

pub(crate) mod actions;
mod dashboard;
mod import;
mod status;
mod why;

use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::world::World;

/// `kubectl mycelium ARGS` in a namespace. `make build` puts the plugin beside the other programs.
pub(crate) fn mycelium(world: &World, namespace: &str, args: &[&str]) -> Result<Command> {
    let mut command = world.kubectl.command(&[&["mycelium", "--namespace", namespace], args].concat());
    let programs = [Path::new(env!("CARGO_BIN_EXE_mycelium-cluster")), Path::new(command.get_program())];
    let path = std::env::join_paths(programs.iter().filter_map(|program| program.parent()))?;
    command.env("PATH", path);
    Ok(command)
}
