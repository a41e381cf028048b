//! A subnet owner's private repository and a package index in the cluster, with the matching manifest of the manual.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::subnet::{Subnet, restrict};

const PAGE: &str = include_str!("../../../../docs/subnets.md");

/// What the reader of the page replaces.
const IMAGE: &str = "python:3.12";
const REPOSITORY: &str = "https://git.example/my-subnet.git";

const SERVERS: &str = r#"
cp -rs /opt/wheels /forge/wheels
cd /opt/subnet
python3 -c 'import forge, pathlib; [forge.publish(pathlib.Path("/forge"), "scoring", n) for n in range(1, 7)]'
git init --quiet --initial-branch=main /forge/subnet
mkdir /forge/subnet/neurons
cp v11/protocol.py /forge/subnet/neurons
exec python3 forge.py /forge 0.0.0.0 8000
"#;

/// Sets weights with the SDK. Each release adds its name to the files in which real programs keep their state.
const PROGRAM: &str = "
import argparse, contextlib, pathlib, time
import bittensor as bt
from protocol import configure, log

files = [pathlib.Path(name).expanduser() for name in ('runs', '~/.cache/runs', '~/.bittensor/runs', '~/.bittensor/miners/runs')]
for file in files:
    file.parent.mkdir(exist_ok=True)
    file.touch()
    file.write_text(file.read_text() + NAME)
log('started', runs=list({file.read_text() for file in files}))
config, wallet, subtensor = configure(argparse.ArgumentParser())
while True:
    with contextlib.suppress(bt.BittensorError):
        subtensor.execute(bt.SetWeights(netuid=config.netuid, uids=[1], weights=[1.0]), wallet)
    time.sleep(4)
";

/// The spec in the page's manifest, for a user who is not root.
pub(crate) fn spec(image: &str, servers: &str) -> Result<Value> {
    let block = PAGE.split_once("\n---\n").and_then(|(_, rest)| rest.split_once("\nYAML\n"));
    let mut manifest = block.context("the page has no manifest")?.0.to_owned();
    for (shown, real) in [(IMAGE, image), (REPOSITORY, &format!("http://{servers}/renamed/subnet"))] {
        ensure!(manifest.contains(shown), "the manifest does not contain {shown}");
        manifest = manifest.replace(shown, real);
    }
    let mut spec = serde_saphyr::from_str::<Value>(&manifest)?["spec"].take();
    spec["source"]["secretRef"] = json!({ "name": "git" });
    spec["updates"]["intervalSeconds"] = json!(10);
    // Five of these epochs pass in less than two minutes.
    spec["watchdog"] = json!({ "retries": false });
    spec["signer"] = json!({ "policy": { "rates": { "weights": { "burst": 4, "everySeconds": 2 } } } });
    let index = format!("http://{servers}/simple/");
    let env =
        [("PIP_INDEX_URL", &*index), ("PIP_TRUSTED_HOST", servers), ("PIP_NO_INDEX", "0"), ("PIP_FIND_LINKS", "")];
    let pod = &mut spec["template"]["spec"];
    pod["containers"][0]["env"] = env.map(|(name, value)| json!({ "name": name, "value": value })).into();
    restrict(pod);
    Ok(spec)
}

/// Commits a program that starts with `first`, and returns the hash.
pub(crate) fn push(subnet: &Subnet, first: &str, requirements: &str) -> Result<String> {
    let script = r#"cd /forge/subnet; printf %s "$0" >neurons/validator.py; echo "$1" >requirements.txt; git add .
        git -c user.name=owner -c user.email=owner@git.example commit --quiet --message=next; git rev-parse HEAD"#;
    Ok(subnet
        .exec("forge", "forge", &["sh", "-euc", script, &format!("{first}{PROGRAM}"), requirements])?
        .trim()
        .into())
}

/// Returns the address of both servers.
pub(crate) fn serve(subnet: &Subnet, python: &str) -> Result<String> {
    let mount = json!({ "name": "forge", "mountPath": "/forge" });
    let forge =
        json!({ "name": "forge", "image": python, "command": ["sh", "-euc", SERVERS], "volumeMounts": [mount] });
    subnet.serve("forge", json!({ "containers": [forge], "volumes": [{ "name": "forge", "emptyDir": {} }] }), 8000)
}

/// Creates the Secret that [`spec`] names.
pub(crate) fn create_login(subnet: &Subnet) -> Result<()> {
    subnet.run(&[
        "create",
        "secret",
        "generic",
        "git",
        "--from-literal=username=USER",
        "--from-literal=password=PASSWORD",
    ])?;
    Ok(())
}
