//! `report` with secrets in all places where users put them.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;

use anyhow::{Context as _, Result, ensure};
use e2e::command;
use e2e::wait::wait_until;
use serde_json::json;

use super::{VALIDATOR, spec, succeeds, text};
use crate::wallet::subnet::{PATIENCE, Subnet};

/// The files of a report, by their paths without the top directory.
fn report(subnet: &Subnet, args: &[&str]) -> Result<BTreeMap<String, String>> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("report.tar.gz");
    succeeds(subnet, &[&["report", "--file", text(&path)?], args].concat())?;
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(flate2::read::GzDecoder::new(File::open(path)?)).entries()? {
        let (mut entry, mut content) = (entry?, String::new());
        entry.read_to_string(&mut content)?;
        files.insert(text(&entry.path()?)?.split_once('/').context("no top directory")?.1.to_owned(), content);
    }
    Ok(files)
}

#[test]
#[ignore = "needs a cluster"]
fn report_has_the_facts_and_no_planted_secret() -> Result<()> {
    let subnet = Subnet::start("report")?;
    let archive = json!({ "spec": { "chain": { "archiveEndpoints": ["ws://me:planted-a@127.0.0.1:9/v2/planted-b?key=planted-c"] } } });
    subnet.run(&["patch", "network", subnet.name(), "--type=merge", &format!("--patch={archive}")])?;
    subnet.run(&["create", "secret", "generic", "env", "--from-literal=FROM_SECRET=planted-d"])?;
    let mut spec = spec();
    spec["networkRef"] = json!({ "name": subnet.name() });
    spec["hotkeySecretRef"] = json!({ "name": "validator" });
    let program = "import os, sys; sys.exit('last words ' + os.environ['API_KEY'] + ' ' + os.environ['FROM_SECRET'])";
    let main = &mut spec["template"]["spec"]["containers"][0];
    main["command"] = json!(["python3", "-c", program, "--netuid", "7", "--wandb", "planted-e", "--token=planted-f"]);
    main["env"] = json!([{ "name": "API_KEY", "value": "planted-g" }]);
    main["envFrom"] = json!([{ "secretRef": { "name": "env" } }]);
    main["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    // Only this kind of apply copies the spec into an annotation.
    let metadata = json!({ "name": "validator", "namespace": subnet.name() });
    let node =
        json!({ "apiVersion": "mycelium.network/v1alpha1", "kind": "Validator", "metadata": metadata, "spec": spec });
    command::run_with_input(
        &mut subnet.world.kubectl.command(&["apply", "--filename=-"]),
        node.to_string().as_bytes(),
    )?;
    wait_until(PATIENCE, "the program's output in a condition", || {
        let status = subnet.get(VALIDATOR)?["status"].to_string();
        ensure!(status.contains("planted-d"), "{status}");
        Ok(())
    })?;

    let files = report(&subnet, &[VALIDATOR])?;
    let seed = hex::encode(subnet.seed("validator")?);
    let leaks = files
        .values()
        .flat_map(|content| content.lines())
        .filter(|line| line.contains("planted") || line.contains(&seed));
    ensure!(leaks.clone().count() == 0, "{:#?}", leaks.collect::<Vec<_>>());
    let own = |name: &str| format!("namespaces/{}/{name}", subnet.name());
    for (path, words) in [
        ("networks.json".to_owned(), "ws://127.0.0.1:9"),
        ("kubernetes-version.txt".into(), "Server Version"),
        ("system/pods.json".into(), "mycelium-operator"),
        (own("nodes.json"), "API_KEY"),
        (own("pods.json"), "--netuid"),
        (own("events.json"), "PodCreated"),
        (own("validator-validator/status.json"), &subnet.hotkey("validator")?),
        (own("validator-validator/submissions.json"), "submissions"),
        (own("validator-validator/sidecar.log"), "INFO"),
    ] {
        ensure!(
            files.get(&path).is_some_and(|content| content.contains(words)),
            "{path}: {:?}",
            files.get("missing.txt")
        );
    }
    ensure!(
        files.keys().any(|path| path.ends_with("/operator.log")) && !files.keys().any(|path| path.contains("/main."))
    );

    // This user may read the namespace, but may neither run commands in pods nor read anything else.
    let resources = "--resource=validators.mycelium.network,miners.mycelium.network,pods,pods/log";
    subnet.run(&["create", "role", "reader", "--verb=get,list", resources])?;
    subnet.run(&["create", "rolebinding", "reader", "--role=reader", "--user=reader"])?;
    let files = report(&subnet, &["--as=reader", "--program-logs"])?;
    let missing = &files["missing.txt"];
    ensure!(["networks.json", "status.json", "forbidden"].iter().all(|word| missing.contains(word)), "{missing}");
    let output =
        files.iter().filter(|(path, _)| path.contains("/main.")).map(|(_, log)| log.as_str()).collect::<String>();
    ensure!(output.contains("last words [hidden]"), "{output}");
    Ok(())
}
