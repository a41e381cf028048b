//! `why` diagnoses each common fault of subnet code that is unaware of Mycelium.

mod long;

use anyhow::{Result, ensure};
use e2e::command;
use e2e::wait::wait_until;
use serde_json::{Value, json};

use super::mycelium;
use crate::wallet::subnet::{Chain, PATIENCE, Subnet, image};

/// A validator that uses only the SDK, and sets weights again and again.
const PROGRAM: &str = "
import os, time, bittensor as bt
wallet, chain = bt.Wallet(), bt.Subtensor(network=os.environ['SUBTENSOR_ADDRESS'])
while True:
    print(chain.set_weights(wallet=wallet, netuid=7, uids=[1], weights=[1.0], version_key=5, max_attempts=1), flush=True)
    time.sleep(3)
";

fn python(image: &str, args: &[&str]) -> Value {
    let command = [&["python3"], args].concat();
    json!({ "wallet": {}, "template": { "spec": { "containers": [{ "name": "main", "image": image, "command": command }] } } })
}

fn tx(subnet: &Subnet, words: &str) -> Result<()> {
    subnet
        .exec("chain", "chain", &[&["mycelium-devchain", "tx"], &*words.split(' ').collect::<Vec<_>>()].concat())
        .map(drop)
}

/// Waits until the first line of the answer has this text, and returns the whole answer.
fn until(subnet: &Subnet, name: &str, code: i32, verdict: &str) -> Result<String> {
    wait_until(PATIENCE, &format!("`why {name}` to say `{verdict}`"), || {
        let (status, text, error) = command::finish(&mut mycelium(&subnet.world, subnet.name(), &["why", name])?, &[])?;
        let first = text.lines().next().unwrap_or_default();
        ensure!(status.code() == Some(code) && first.contains(verdict), "{status}\n{text}{error}");
        // After a few seconds, `why` answers without the details that a busy machine has not delivered.
        ensure!(!text.contains("no answer in time"), "{text}");
        Ok(text)
    })
}

/// Waits for a fault, and checks the command that fixes it.
fn fault(subnet: &Subnet, name: &str, reason: &str, fix: &str) -> Result<String> {
    let text = until(subnet, name, 2, &format!("is failing ({reason}): "))?;
    eprintln!("{text}");
    ensure!(text.lines().nth(3).is_some_and(|line| line.contains(fix)), "no `{fix}` in\n{text}");
    Ok(text)
}

#[test]
#[ignore = "needs a cluster"]
fn faults_of_weights() -> Result<()> {
    let limits = json!({ "tempo": 20, "weights_rate_limit": 0, "activity_cutoff_factor_milli": 50_000 });
    let chain = Chain { hotkey_fees: true, ..Chain::default() };
    let (image, subnet) = (image("bittensor-10")?, Subnet::start_chain("why-weights", &limits, &chain)?);
    subnet.deploy("validator", python(&image, &["-c", PROGRAM]))?;
    until(&subnet, "validator", 0, "works: it set weights")?;

    tx(&subnet, "sudo-set weights_version_key 6 --netuid 7")?;
    let text = fault(&subnet, "validator", "IncorrectWeightVersionKey", "kubectl edit validator/validator")?;
    ensure!(text.contains("Last submissions:") && text.contains("Last chain error:"), "{text}");
    tx(&subnet, "sudo-set weights_version_key 5 --netuid 7")?;
    until(&subnet, "validator", 0, "works")?;

    // The coldkey pays the fees. It keeps enough for this transfer and a few more calls.
    let balance = subnet.exec("chain", "chain", &["mycelium-devchain", "query", "balance", "//Alice", "--json"])?;
    let free: f64 = serde_json::from_str::<Value>(&balance)?[0]["free"].as_str().unwrap_or_default().parse()?;
    tx(&subnet, &format!("transfer --to //Bob --amount {:.4}", free - 0.005))?;
    fault(&subnet, "validator", "FeeUnpaid", "--dest 5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY")?;
    tx(&subnet, "transfer --from //Bob --to //Alice --amount 900")?;
    until(&subnet, "validator", 0, "works")?;

    let seed = format!("0x{}", hex::encode(subnet.seed("validator")?));
    let file = json!({ "secretSeed": seed, "ss58Address": subnet.hotkey("validator")? }).to_string();
    let other = [
        "mycelium-devchain",
        "tx",
        "set-weights",
        "--netuid=7",
        "--weights=1:1",
        "--version-key=5",
        "--from=/dev/stdin",
    ];
    let exec = [&["--namespace", subnet.name(), "exec", "--stdin", "chain", "--"], &other[..]].concat();
    // The pause only lasts while the other process is active. Either signer can take the nonce of the other.
    let fix = "kubectl mycelium acknowledge validator/validator";
    std::thread::scope(|threads| {
        let found = threads.spawn(|| fault(&subnet, "validator", "ForeignSigner", fix));
        while !found.is_finished() {
            wait_until(PATIENCE, "the second signer", || {
                command::run_with_input(&mut subnet.world.kubectl.command(&exec), file.as_bytes())
            })?;
        }
        found.join().expect("`why` does not panic")
    })?;
    let text = until(&subnet, "validator", 0, "needs attention (ForeignSignerSeen)")?;
    ensure!(text.contains(fix), "{text}");
    command::run(&mut mycelium(&subnet.world, subnet.name(), &["acknowledge", "validator"])?)?;
    until(&subnet, "validator", 0, "works")?;

    // This SDK assumes blocks of 12 seconds. On a faster chain, the beacon round of its commit comes too late.
    tx(&subnet, "sudo-set commit_reveal_weights_enabled true --netuid 7")?;
    fault(&subnet, "validator", "CommitLost", "kubectl mycelium restart validator/validator").map(drop)
}
