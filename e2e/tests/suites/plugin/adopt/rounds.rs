//! Migrates a pm2 app that exits after each round, keeps its scores on another disk, and serves one of two mechanisms.
//! The activity cutoff is one epoch.

use super::*;

/// Counts its rounds. It only signs in a pod, and only from the fifth round there, long after the third restart.
const PROGRAM: &str = r#"
import json, os, pathlib, socket, time
counter = pathlib.Path(os.environ["DATA_DIR"], "rounds")
rounds = counter.read_text() + ("p" if "MYCELIUM_SOCKET" in os.environ else "h")
if "MYCELIUM_SOCKET" not in os.environ and pathlib.Path.home().joinpath("bin/broken").exists():
    raise SystemExit("no module named scoring")
counter.write_text(rounds)
print(json.dumps({"password": os.environ.get("PASSWORD")}), flush=True)
while rounds.count("p") >= 5 and "MYCELIUM_SOCKET" in os.environ:
    body = json.dumps({"uids": [1], "weights": [1]})
    with socket.socket(socket.AF_UNIX) as sidecar:
        sidecar.connect(os.environ["MYCELIUM_SOCKET"])
        head = f"POST /v1/weights HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
        sidecar.sendall(f"{head}\r\n\r\n{body}".encode())
        print(sidecar.recv(4096), flush=True)
    time.sleep(12)
    if time.time() - counter.stat().st_mtime > 70:
        break
time.sleep(2 if "MYCELIUM_SOCKET" in os.environ else 20)
"#;
/// The subnet's other program, which uses the SDK and the same hotkey.
const SECOND_PROGRAM: &str = "
import contextlib, os, time, bittensor as bt
chain = bt.Subtensor(os.environ['CHAIN'], fallback_endpoints=[], archive_endpoints=[])
while True:
    with contextlib.suppress(bt.BittensorError):
        result = chain.execute(bt.SetWeights(netuid=7, mechid=1, uids=[2], weights=[1.0]), bt.Wallet('owner', 'validator'))
        print(result.success, flush=True)
    time.sleep(15)
";
const SETUP: &str = r#"
mkdir "$DISK/my scores"; printf 0 >"$DISK/my scores/rounds"
echo 'PASSWORD=xy$$7' >.env
export DATA_DIR="$DISK/my scores"; unset DISK
"#;
const ROUNDS: &str = r#"tr -s hp <"$DISK/my scores/rounds""#;
const HOTKEY: &str = ".bittensor/wallets/owner/hotkeys/validator";

#[test]
#[ignore = "needs a cluster"]
fn app_with_rounds_and_another_disk_moves_beside_a_second_program_and_returns() -> Result<()> {
    let rules = json!({
        "tempo": 10, "weights_rate_limit": 1, "commit_reveal": true, "mechanism_count": 2, "activity_cutoff_factor_milli": 1000,
    });
    let subnet = &Subnet::start_chain("adopt-rounds", &rules, &Chain { is_slow: true, ..Chain::default() })?;
    let (mut server, disk) = (Server::with_pm2(subnet)?, tempfile::tempdir()?);
    server.variables.extend([("PYTHON", python_with_sdk()?), ("DISK", disk.path().display().to_string())]);
    server.write("bin/second.py", SECOND_PROGRAM)?;
    server.run(r#"pm2 start bin/second.py --name second --interpreter "$PYTHON""#)?;
    server.start_app(subnet, PROGRAM, SETUP)?;
    server.until_output("grep -m1 True .pm2/logs/second-out.log", "True")?;

    let copy = format!("--copy '{}/my scores'", disk.path().display());
    server.adopt("sn7 --yes", false, &["DATA_DIR names", &copy])?;
    let expected = ["The weights in mechanism 1 are not the pod's", "was migrated"];
    server.adopt(&format!("sn7 --yes --skip-check=doctor {copy}"), true, &expected)?;
    subnet.until_logged(POD, &json!({ "password": "xy$$7" }))?;
    let status = subnet.get(NODE)?["status"].take();
    ensure!(status["watchdog"]["mechanisms"] == json!([0]), "{status}");
    subnet.until_condition(NODE, "Signing", "True")?;
    let uid = || anyhow::Ok(subnet.get(&format!("pod/{POD}"))?["metadata"]["uid"].take());
    let first = uid()?;

    server.run(&format!("pm2 delete second; mv {HOTKEY} bin/hotkey"))?;
    server.adopt("sn7 --back --yes", false, &["its hotkey file", "nothing was changed"])?;
    ensure!(uid()? == first, "the pod was stopped");

    server.run(&format!("mv bin/hotkey {HOTKEY}; touch bin/broken"))?;
    server.adopt("sn7 --back --yes", false, &["no module named scoring", "runs again, and sn7 is stopped"])?;
    ensure!(has_pod(subnet)? && server.run("pm2 jlist")? == "[]", "not only the pod runs");

    server.run("rm bin/broken")?;
    server.adopt("sn7 --back --yes", true, &["runs on this machine again"])?;
    server.until_output(ROUNDS, "0hph")
}
