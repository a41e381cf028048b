//! Tests migrations whose pod runs, but has lost its scores or stays silent. The subnet uses commit-reveal, and is
//! winner-takes-all.

use super::*;
use crate::plugin::actions::succeeds;

/// Gives all weight to the UID in a file in the home directory, or to UID 3 without that file. It only signs in a pod.
const PROGRAM: &str = r#"
import atexit, json, os, pathlib, socket, time
winner = pathlib.Path.home() / ".subnet" / "winner"
if not winner.exists():
    winner.parent.mkdir(exist_ok=True)
    winner.write_text("3")
atexit.register(os.system, "sh ~/bin/at-exit")
while True:
    if "MYCELIUM_SOCKET" in os.environ and not os.path.exists("silent"):
        body = json.dumps({"uids": [int(winner.read_text())], "weights": [1]})
        with socket.socket(socket.AF_UNIX) as sidecar:
            sidecar.connect(os.environ["MYCELIUM_SOCKET"])
            head = f"POST /v1/weights HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
            sidecar.sendall(f"{head}\r\n\r\n{body}".encode())
            print(sidecar.recv(4096), flush=True)
    time.sleep(15)
"#;
const SET_WEIGHTS: &str = "
import os, sys, bittensor as bt
chain = bt.Subtensor(os.environ['CHAIN'], fallback_endpoints=[], archive_endpoints=[])
result = chain.execute(bt.SetWeights(netuid=7, uids=[int(sys.argv[2])], weights=[1.0]), bt.Wallet('owner', sys.argv[1]))
assert result.success, result.message
";
/// Prints a file that looks as if it contained a key.
const ROUND: &str = r#"echo '{"seed": "5c1f0a7be3d94268a0c7f15e9b3d8642f7a1c09e5d3b8764210fedcba9876543"}'"#;
const WINNERS: &str = r#"mycelium-sidecar subnet-weights --endpoint=$CHAIN --netuid=7 |
    python3 -c 'import json, sys; print(*(row["targets"][0][0] for row in json.load(sys.stdin)["mechanisms"][0]["rows"]))'"#;
const KUBECTL_WITHOUT_EXEC: &str = r#"#!/bin/bash
[[ " $* " != *" exec "* ]] && exec "$(type -ap kubectl | grep -v -m1 "^$HOME/bin/")" "$@""#;
/// Installs a package from a wheel in the owner's repository.
const LOCAL_PACKAGE: &str =
    "$PYTHON -m pip --python .venv/bin/python install --quiet --no-index wheels/scoring-3-*.whl";

/// Enables a fault of the chain, or disables it with the method `DELETE`.
fn fault(server: &Server, method: &str, kind: &str) -> Result<()> {
    let path = if method == "DELETE" { format!("faults/{kind}") } else { "faults".into() };
    let script = format!(
        r#"coproc {{ exec kubectl -n $NAMESPACE port-forward pod/chain :9945; }}; trap "kill $!" EXIT
        read -r _ _ address _ <&"$COPROC"; curl -fsS -X {method} "$address/{path}" -d '{{"kind": "{kind}"}}'"#
    );
    server.run(&script).map(drop)
}

fn start(test: &str, setup: &str) -> Result<(Subnet, Server)> {
    let rules =
        json!({ "tempo": 10, "weights_rate_limit": 1, "commit_reveal": true, "activity_cutoff_factor_milli": 50_000 });
    let subnet =
        Subnet::start_chain(test, &rules, &Chain { is_slow: true, miners: &["miner-new"], ..Chain::default() })?;
    let mut server = Server::with_pm2(&subnet)?;
    server.variables.push(("PYTHON", python_with_sdk()?));
    server.add_hotkey("second", "second")?;
    server.write("bin/vote.py", SET_WEIGHTS)?;
    server.write(".subnet/winner", "1")?;
    subnet.exec(
        "forge",
        "forge",
        &["sh", "-ec", "cd /forge; mkdir subnet/wheels; cp wheels/scoring-3-* subnet/wheels"],
    )?;
    server.start_app(&subnet, PROGRAM, setup)?;
    server.run("$PYTHON bin/vote.py validator 1; $PYTHON bin/vote.py second 1")?;
    server.until_output(WINNERS, "1 1")?;
    Ok((subnet, server))
}

#[test]
#[ignore = "needs a cluster"]
fn lost_scores_are_reported_and_files_travel_unchanged() -> Result<()> {
    let setup = format!(
        "mkdir -p ~/.bittensor/miners ~/disk; echo 7 >~/disk/scores; ln -s ~/disk data; {ROUND} >round.json
         (umask 077; mkdir jobs; touch jobs/1.open jobs/2.open); {LOCAL_PACKAGE}"
    );
    let (subnet, server) = start("adopt-scores", &setup)?;
    let checks = [
        "/.subnet`, which is not copied",
        "/subnet/data`. If it is not",
        "If it is a key, pass `--leave-out",
        "A reboot",
    ];
    server.adopt("sn7 --yes", false, &checks)?;

    let flags = "sn7 --yes --skip-check=doctor --copy subnet/data --not-a-key ~/subnet/round.json --leave-out .subnet";
    server.adopt(flags, false, &["3     100.0%   0.0%     0.0%", "Likely causes", "keeps running", "sn7 --back"])?;
    // UID 3 becomes the winner for the other validator too.
    server.run("$PYTHON bin/vote.py second 3")?;
    server.until_output(WINNERS, "3 3")?;
    server.adopt("sn7", true, &["last weights: 0%", "other validators: 100%", "is working. To revert"])?;

    succeeds(&subnet, &["restart", NODE])?;
    let in_pod = "stat -c %a jobs jobs/1.open; cat data/scores; ls round.json
        .venv/bin/python -c 'import scoring; print(scoring.VERSION)'
        mv jobs/1.open jobs/1.scored; rm jobs/2.open; echo 8 >data/scores; mkdir jobs/a.egg-info";
    let seen = subnet.exec(POD, "sn7", &["sh", "-ec", in_pod])?;
    ensure!(seen.split_whitespace().eq(["700", "600", "7", "round.json", "3"]), "{seen}");

    server.write("bin/kubectl", KUBECTL_WITHOUT_EXEC)?;
    server.run("chmod +x bin/kubectl")?;
    server.adopt("sn7 --back --yes", false, &["cannot copy the files back", "is being restarted"])?;
    server.run("rm bin/kubectl")?;
    server.until_output(&format!("kubectl -n $NAMESPACE exec {POD} -c sn7 -- cat data/scores"), "8")?;

    server.adopt("sn7 --back --yes", true, &["/code/home/.subnet/winner: its path was not copied"])?;
    let files = "echo $(stat -c '%n %a' subnet/jobs/*; cat disk/scores .subnet/winner
        cd .local/state/mycelium/adopt/*; cat new-*/*/code/home/.subnet/winner; echo; ls replaced-*/1/subnet/jobs)";
    server.until_output(files, "subnet/jobs/1.scored 600 8 13 1.open 2.open")
}

#[test]
#[ignore = "needs a cluster"]
fn unplanned_omission_and_silence_are_reverted() -> Result<()> {
    let (subnet, server) = start("adopt-silent", "touch silent")?;
    server.write("bin/at-exit", &format!("{ROUND} >last.json"))?;
    let flags = "sn7 --yes --skip-check=doctor --copy .subnet";
    server.adopt(flags, false, &["the plan did not list as skipped", "last.json", "runs on this machine again"])?;

    let flags = format!("{flags} --not-a-key last.json --revert-after 2m");
    server.adopt(
        &flags,
        false,
        &["the deadline passed while waiting for the first weights", "runs on this machine again"],
    )?;
    ensure!(!has_pod(&subnet)? && server.run("pm2 pid sn7")?.parse::<u32>()? > 0);
    server.adopt("", true, &["was reverted"])?;
    server.adopt(&flags, false, &["only on persistentvolumeclaim/data-", "--delete-volumes", "nothing was changed"])?;
    server.adopt(&format!("{flags} --delete-volumes --dry-run"), true, &["deletes"])
}

#[test]
#[ignore = "needs a cluster"]
fn halted_chain_pending_commit_and_lost_permit_delay_the_revert() -> Result<()> {
    let (subnet, server) = start("adopt-delay", "touch silent")?;
    server.interrupt("sn7 --yes --skip-check=doctor --copy .subnet --revert-after 0", "stopping", "HUP")?;
    fault(&server, "PUT", "stall")?;
    // The pod must run for 30 seconds before the deadline can change.
    let output = server.interrupt("sn7 --revert-after 1h", "The pod is running", "HUP")?;
    ensure!(output.contains("--revert-after has not changed the deadline"), "{output}");
    let is_delayed = |reason| server.interrupt("sn7 --revert-after 150s", reason, "HUP");
    is_delayed("has halted")?;

    server.interrupt("sn7 --revert-after 0", "waiting:", "HUP")?;
    fault(&server, "PUT", "late_beacon")?;
    fault(&server, "DELETE", "stall")?;
    subnet.exec(POD, "sn7", &["rm", "silent"])?;
    // Three commits span the blocks that the deadline still lacks.
    server.until_output(&format!("kubectl -n $NAMESPACE logs {POD} -c sn7 | grep -c -m3 ' 20[0-2] '"), "3")?;
    is_delayed("has committed weights")?;

    let unstake = format!("tx remove-stake --netuid=7 --from=//Alice --hotkey={}", subnet.hotkey("validator")?);
    subnet.exec("chain", "chain", &["mycelium-devchain"].into_iter().chain(unstake.split(' ')).collect::<Vec<_>>())?;
    is_delayed("no validator permit")?;
    ensure!(has_pod(&subnet)?, "the migration was reverted");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn stop_during_a_migration_starts_neither_validator() -> Result<()> {
    let (subnet, server) = start("adopt-stop", "touch silent")?;
    let flags = "sn7 --yes --skip-check=doctor --copy .subnet";
    let stop = format!("kubectl mycelium stop --namespace=$NAMESPACE {NODE}");
    let output = server.interrupt_with(flags, "The pod is running", &stop)?;
    ensure!(output.contains("was stopped during its migration"), "{output}");
    ensure!(!has_pod(&subnet)? && server.run("pm2 jlist")? == "[]", "a validator runs");

    succeeds(&subnet, &["start", NODE])?;
    subnet.exec(POD, "sn7", &["rm", "silent"])?;
    server.adopt("sn7", true, &["was migrated"])
}
