//! Tests `why` on faults that take minutes to appear.

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::{PROGRAM, fault, python, tx, until};
use crate::wallet::subnet::{Chain, PATIENCE, Subnet, image};

const SLEEP: &str = "import time; time.sleep(1e6)";

#[test]
#[ignore = "needs a cluster"]
fn faults_of_neuron_pod_and_chain() -> Result<()> {
    let limits = json!({ "tempo": 20, "activity_cutoff_factor_milli": 50_000 });
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_with("why-pods", &limits)?);
    // The hook has two minutes to load, so this fault is checked late.
    subnet.deploy("validator", python(&image, &["-S", "-c", SLEEP]))?;
    subnet.deploy("miner", python(&image, &["-c", r"print('\x07no GPU found'); exit(3)"]))?;
    let mut sleeper = python(&image, &["-c", SLEEP]);
    sleeper["wallet"] = Value::Null;
    subnet.deploy("second", sleeper.clone())?;

    let file = json!({ "secretSeed": format!("0x{}", hex::encode(subnet.seed("new")?)), "ss58Address": subnet.hotkey("new")? });
    subnet.run(&["create", "secret", "generic", "new", &format!("--from-literal=hotkey={file}")])?;
    subnet.deploy("new", sleeper)?;
    fault(&subnet, "new", "NotRegistered", "btcli subnet register --netuid 7")?;

    tx(&subnet, "sudo-set max_allowed_validators 1 --netuid 7")?;
    let hotkey = subnet.hotkey("second")?;
    fault(&subnet, "second", "NoValidatorPermit", &format!("--hotkey {hotkey}"))?;
    subnet.run(&["patch", "network", subnet.name(), "--type=merge", r#"--patch={"spec":{"minimumStake":"1000"}}"#])?;
    tx(&subnet, &format!("remove-stake --netuid 7 --hotkey {hotkey} --amount 1900"))?;
    fault(&subnet, "second", "BelowMinimumStake", "btcli stake add --netuid 7")?;

    wait_until(PATIENCE, "the exit code", || {
        let text = fault(&subnet, "miner", "PodFailing", "kubectl logs pod/miner-miner")?;
        ensure!(text.contains("exit code 3") && text.contains(r"\u{7}no GPU found"), "{text}");
        Ok(())
    })?;
    fault(&subnet, "validator", "HookNotLoaded", "kubectl edit validator/validator")?;

    subnet.run(&["delete", "pod/chain"])?;
    fault(&subnet, "validator", "EndpointDown", &format!("kubectl edit network.mycelium.network {}", subnet.name()))
        .map(drop)
}

/// A proxy for the chain that renames one storage entry in the metadata, as a runtime upgrade can.
const WITHOUT_VTRUST: &str = "
import sys, threading
from websockets.sync import client, server
old, new = (bytes([len(name) << 2, *name]).hex() for name in (b'ValidatorTrust', b'SomethingNewer'))
def forward(source, target):
    for message in source:
        target.send(message.replace(old, new))
def connect(own):
    with client.connect(sys.argv[1], max_size=None) as chain:
        threading.Thread(target=forward, args=(chain, own)).start()
        forward(own, chain)
server.serve(connect, '0.0.0.0', 9944).serve_forever()
";

#[test]
#[ignore = "needs a cluster"]
fn unreadable_metagraph_is_a_warning_and_weights_arrive() -> Result<()> {
    let rules = json!({ "commit_reveal": false, "weights_rate_limit": 0 });
    let chain = Chain { is_slow: true, ..Chain::default() };
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_chain("why-runtime", &rules, &chain)?);
    let endpoint = subnet.run(&["get", "network", subnet.name(), "--output=jsonpath={.spec.chain.endpoints[0]}"])?;
    let proxy = python(&image, &["-c", WITHOUT_VTRUST, &endpoint])["template"]["spec"].take();
    let patch =
        json!({ "spec": { "chain": { "endpoints": [format!("ws://{}", subnet.serve("proxy", proxy, 9944)?)] } } });
    subnet.run(&["patch", "network", subnet.name(), "--type=merge", &format!("--patch={patch}")])?;
    subnet.deploy("validator", python(&image, &["-c", PROGRAM]))?;

    let neurons = ["mycelium-devchain", "query", "neurons", "--netuid=7", "--json"];
    wait_until(PATIENCE, "weights on the chain", || {
        let rows: Value = serde_json::from_str(&subnet.exec("chain", "chain", &neurons)?)?;
        ensure!(rows[0]["last_update"].as_u64() > Some(0), "{}", subnet.get("validator/validator")?["status"]);
        Ok(())
    })?;
    let text = until(&subnet, "validator", 0, "needs attention (MetagraphUnreadable)")?;
    eprintln!("{text}");
    ensure!(text.contains("ValidatorTrust") && text.contains("kubectl mycelium install"), "{text}");
    Ok(())
}
