//! The faults that take minutes to appear.

use anyhow::{Result, ensure};
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::{fault, python, tx};
use crate::wallet::subnet::{PATIENCE, Subnet, image};

const SLEEP: &str = "import time; time.sleep(1e6)";

#[test]
#[ignore = "needs a cluster"]
fn faults_of_neuron_pod_and_chain() -> Result<()> {
    let limits = json!({ "tempo": 20, "activity_cutoff_factor_milli": 50_000 });
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_with("why-pods", &limits)?);
    // The hook has two minutes to load, so this fault is checked late.
    subnet.deploy("validator", python(&image, &["-S", "-c", SLEEP]))?;
    subnet.deploy("miner", python(&image, &["-c", r"print('\x1b[2Jno GPU found'); exit(3)"]))?;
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
        ensure!(text.contains("exit code 3") && text.contains(r"\u{1b}[2Jno GPU found"), "{text}");
        Ok(())
    })?;
    fault(&subnet, "validator", "HookNotLoaded", "kubectl edit validator/validator")?;

    subnet.run(&["delete", "pod/chain"])?;
    fault(&subnet, "validator", "EndpointDown", &format!("kubectl edit network.mycelium.network {}", subnet.name()))
        .map(drop)
}
