//! The manifest of `docs/git.md` runs a revision of a repository, and then the next one.

use anyhow::{Context as _, Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::programs::{name_address, program};
use super::subnet::{PATIENCE, Subnet, image};

const PAGE: &str = include_str!("../../../../docs/git.md");

/// What the reader of the page replaces.
const IMAGE: &str = "python:3.12";
const REPOSITORY: &str = "https://git.example/my-subnet.git";
const REVISION: &str = "4f0c2d9a7be1c35d8806a1f2e94b7d30c5a6e812";

const POD: &str = "validator-validator";

/// Serves a repository with the template subnet. Each of its three commits prints its number at the start.
const SERVER: &str = r#"
cp -r /opt/subnet/v11 /repositories/subnet
cd /repositories/subnet
git init --quiet --initial-branch=main
echo bittensor==11.3.0 >requirements.txt
for release in 1 2 3; do
  (echo "print('{\"release\": $release}')" && cat /opt/subnet/v11/validator.py) >validator.py
  git add .
  git -c user.name=owner -c user.email=owner@git.example commit --quiet --message="release $release"
done
exec git daemon --export-all --base-path=/repositories
"#;

/// The spec in the page's manifest.
fn spec(image: &str, repository: &str, revision: &str) -> Result<Value> {
    let block = PAGE.split_once("```yaml\n").and_then(|(_, rest)| rest.split_once("```"));
    let mut manifest = block.context("the page has no manifest")?.0.to_owned();
    for (shown, real) in [(IMAGE, image), (REPOSITORY, repository), (REVISION, revision)] {
        ensure!(manifest.contains(shown), "the manifest does not contain {shown}");
        manifest = manifest.replace(shown, real);
    }
    Ok(serde_saphyr::from_str::<Value>(&manifest)?["spec"].take())
}

#[test]
#[ignore = "needs a cluster"]
fn manifest_of_the_page_runs_the_pinned_revision() -> Result<()> {
    let (python, sdk, subnet) = (image("python")?, image("bittensor-11")?, Subnet::start("git")?);
    let server = json!({
        "containers": [{
            "name": "git", "image": python, "command": ["sh", "-euc", SERVER],
            "volumeMounts": [{ "name": "repositories", "mountPath": "/repositories" }],
        }],
        "volumes": [{ "name": "repositories", "emptyDir": {} }],
    });
    let repository = format!("git://{}/subnet", subnet.serve("git", server, 9418)?);
    let deploy = |commit: &str| {
        let revision = subnet.exec("git", "git", &["git", "-C", "/repositories/subnet", "rev-parse", commit])?;
        subnet.deploy("validator", spec(&python, &repository, revision.trim())?)
    };

    deploy("main~2")?;
    let mut miner = program(&sdk, "miner");
    name_address(&mut miner);
    subnet.deploy("miner", miner)?;
    subnet.until_logged(POD, &json!({ "release": 1 }))?;
    subnet.until_weights()?;

    deploy("main~1")?;
    subnet.until_logged(POD, &json!({ "release": 2 }))?;
    let started = subnet.until_logged(POD, &json!({ "event": "started" }))?;
    ensure!(started["scores"][subnet.hotkey("miner")?].as_u64() > Some(0), "the update has lost the scores: {started}");
    subnet.until_logged(POD, &json!({ "event": "weights", "success": true }))?;

    // A branch would give each new pod other code.
    subnet.deploy("second", spec(&python, &repository, "main")?)?;
    wait_until(PATIENCE, "the branch to be refused", || {
        let (_, message) = subnet.until_condition("validator/second", "Ready", "False")?;
        ensure!(message.contains("REVISION is main"), "{message}");
        Ok(())
    })
}
