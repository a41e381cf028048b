//! `kubectl mycelium dashboard` in Chromium. The steps are in `dashboard/browser.py`.

use std::env;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;
use e2e::layout::Layout;
use e2e::{command, sha256_hex};
use serde_json::json;

use super::{actions, mycelium};
use crate::wallet::subnet::{Chain, Subnet};
use crate::world::World;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/suites/plugin/dashboard");

/// The Python of an environment in the cache that has Playwright.
fn python() -> Result<PathBuf> {
    let layout = Layout::new(env::var_os("MYCELIUM_HOME").map(PathBuf::from))?;
    let interpreter = layout.python()?.canonicalize()?;
    let requirements = Path::new(FILES).join("requirements.txt");
    let key = sha256_hex(format!("{} {}", interpreter.display(), fs::read_to_string(&requirements)?));
    let folder = layout.home().join("playwright").join(&key[..12]);
    fs::create_dir_all(&folder)?;
    // Tests run at the same time, in different processes.
    let lock = File::create(folder.join("lock"))?;
    lock.lock()?;
    if !folder.join(".made").exists() {
        command::run(Command::new(interpreter).args(["-m", "venv"]).arg(&folder))?;
        command::run(Command::new(folder.join("bin/pip")).args(["install", "--quiet", "-r"]).arg(&requirements))?;
        File::create(folder.join(".made"))?;
    }
    Ok(folder.join("bin/python"))
}

/// Runs a function of the script with an empty namespace, and with kubectl and the plugin in PATH.
fn browse(world: &World, scenario: &str) -> Result<()> {
    browse_in(world, scenario, world.kubectl.namespace("dashboard")?.name())
}

fn browse_in(world: &World, scenario: &str, namespace: &str) -> Result<()> {
    let mut script = Command::new(python()?);
    script.arg(Path::new(FILES).join("browser.py")).args([scenario, namespace]);
    for (name, value) in mycelium(world, namespace, &[])?.get_envs() {
        let mut value = value.unwrap_or_default().to_owned();
        if name == "PATH" {
            value.extend([":".into(), env::var_os("PATH").unwrap_or_default()]);
        }
        script.env(name, value);
    }
    command::run(&mut script).map(drop)
}

#[test]
#[ignore = "needs a cluster"]
fn a_validator_shows_its_weights_timeline_and_group() -> Result<()> {
    browse(&World::at_rest()?, "validator")
}

#[test]
#[ignore = "needs a cluster"]
fn data_needs_the_token_and_the_rights_of_the_user() -> Result<()> {
    browse(&World::at_rest()?, "access")
}

#[test]
#[ignore = "needs a cluster"]
fn a_large_fleet_updates_in_place_and_text_stays_text() -> Result<()> {
    browse(&World::current()?, "fleet")
}

#[test]
#[ignore = "needs a cluster"]
fn a_gated_miner_on_a_full_subnet_shows_its_risk_and_its_crash() -> Result<()> {
    // The chain always keeps ten neurons whose immunity has ended.
    let others: Vec<String> = (0..12).map(|number| format!("miner-{number}")).collect();
    let chain = Chain { miners: &others.iter().map(String::as_str).collect::<Vec<_>>(), ..Chain::default() };
    let subnet = Subnet::start_chain("full", &json!({ "max_uids": 15, "immunity_period": 1 }), &chain)?;
    let mut spec = actions::spec();
    let crashes_once =
        "import os, signal\nif not os.path.exists('/data/ran'): open('/data/ran', 'w'); exit(3)\nsignal.pause()";
    spec["template"]["spec"]["containers"][0]["command"][2] = json!(crashes_once);
    spec["axon"] = json!({ "exposure": "NodePort", "gate": {} });
    subnet.deploy("miner", spec)?;
    browse_in(&subnet.world, "miner", subnet.name())
}
