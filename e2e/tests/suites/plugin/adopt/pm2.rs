//! Migrates a validator from pm2, where it runs beside its updater and another subnet's app.

use super::*;
use crate::beacon::until_doctor_sees_a_pulse;
use crate::wallet::repository::push;

const NAME: &str = "sn7 $(x)";
const QUOTED: &str = "'sn7 $(x)'";
/// The other subnet keeps writing into a directory that the move copies.
const APPS: &str = r#"
mkdir -p other .bittensor/miners .cache
git clone --quiet "http://USER:PASSWORD@$FORGE/subnet" subnet
head -c 100M /dev/urandom >.bittensor/database
echo 'while true; do echo more >>~/.bittensor/miners/other; sleep 0.1; done' >other/run.sh
(cd other; pm2 start run.sh --name other)
cd subnet
echo 'while sleep 3600; do git pull && pm2 restart validator; done' >update.sh
pm2 start update.sh --name updater
export OF_SHELL=kept UV_OFFLINE=1
pm2 start neurons/validator.py --name 'sn7 $(x)' --interpreter "$PYTHON" -- \
  --netuid 7 --wallet.name owner --wallet.hotkey validator --subtensor.network "$CHAIN"
pm2 save
"#;
/// The apps that run, and those that a reboot starts.
const LISTS: &str = r#"for list in "pm2 jlist" "cat .pm2/dump.pm2"; do
  $list | python3 -c 'import json, sys; print(*sorted(app["name"] for app in json.load(sys.stdin)), sep=",")'
done"#;
const RUNS: &str = "sort -u subnet/runs .cache/runs .bittensor/runs .bittensor/miners/runs";

/// Kills each process of the worker's session. The worker is the only child of `adopt` that has one.
const REBOOT: &str = r#"for parent in $(pgrep --pgroup "$GROUP"); do
  for child in $(pgrep --parent "$parent" --full 'adopt --worker'); do pkill -KILL --session "$child"; done
done"#;

struct Pm2(Server, Subnet);

impl Pm2 {
    /// The program starts with the code `first`.
    fn start(subnet: Subnet, first: &str) -> Result<Self> {
        let mut server = Server::with_pm2(&subnet)?;
        // The pod's SDK must encrypt its weights for the beacon of this chain.
        subnet.exec(
            "forge",
            "forge",
            &["sh", "-c", r#"printf %s "$0" >/forge/subnet/beacon.py"#, include_str!("../../../../beacon.py")],
        )?;
        push(&subnet, first, "bittensor")?;
        server.variables.extend([
            ("INSTALL", "uv pip install -r requirements.txt && python beacon.py .venv".into()),
            ("PYTHON", python_with_sdk()?),
        ]);
        let started = Self(server, subnet);
        started.0.run(APPS)?;
        started.0.until_output(RUNS, "a")?;
        Ok(started)
    }

    fn check_apps(&self, is_there: bool) -> Result<()> {
        let names = if is_there { format!("other,{NAME},updater") } else { "other".into() };
        let lists = self.0.run(LISTS)?;
        ensure!(lists == format!("{names}\n{names}"), "pm2 has:\n{lists}");
        Ok(())
    }
}

#[test]
#[ignore = "needs a cluster"]
fn validator_moves_without_its_terminal_takes_an_update_and_returns() -> Result<()> {
    let rules = json!({ "tempo": 15, "weights_rate_limit": 1, "commit_reveal": true });
    let chain = Chain { limited_block_s: Some(2), ..Chain::default() };
    let pm2 = Pm2::start(Subnet::start_chain("adopt", &rules, &chain)?, "NAME = 'a'")?;
    let (server, subnet) = (&pm2.0, &pm2.1);
    let (first, other) = (server.run("git -C subnet rev-parse HEAD")?, server.run("pm2 pid other")?);
    let second = push(subnet, "import os; assert os.environ['OF_SHELL'] == 'kept'; NAME = 'b'", "bittensor")?;

    until_doctor_sees_a_pulse(&server.run("echo $CHAIN")?)?;
    let subnets = "mycelium-sidecar subnets --endpoint=$CHAIN --hotkey-file=.bittensor/wallets/owner/hotkeys/validator";
    server.until_output(&format!("{subnets} | awk 'END {{ print $2, $5 }}'"), "7 1.0000")?;
    server.adopt("", true, &[NAME, "other"])?;
    let plan = [&subnet.hotkey("validator")?, &first[..7], &format!("updater, {NAME}"), "packages, as in"];
    server.adopt(&format!("{QUOTED} --dry-run"), true, &plan)?;
    server.adopt(QUOTED, false, &["pass --yes"])?;
    ensure!(
        subnet.get(NODE).is_err() && subnet.get("secret/hotkey-owner-validator").is_err(),
        "the plan has changed the cluster"
    );

    server.interrupt(&format!("{QUOTED} --yes"), "stopping", "HUP")?;
    subnet.until_logged(POD, &json!({ "runs": ["aa"] }))?;
    pm2.check_apps(false)?;
    server.adopt(QUOTED, true, &["was migrated"])?;
    let history = crate::plugin::actions::succeeds(subnet, &["history", NODE])?;
    ensure!(history.lines().any(|line| line.contains("Proven") && line.contains(&first[..7])), "{history}");
    let modes = server.run("stat --format=%a .local/state/mycelium/adopt/*/*.json | sort -u")?;
    ensure!(modes == "600", "{modes}");

    subnet.until_logged(POD, &json!({ "runs": ["aab"] }))?;
    let lines = "wc -l <.bittensor/miners/other";
    let before: u32 = server.run(lines)?.parse()?;
    // A reboot on the way back ends the worker. The pod is suspended by then.
    let back = format!("{QUOTED} --back --yes");
    server.interrupt_with(&back, "copying /code/subnet back", REBOOT)?;
    server.adopt(&back, true, &["is being reverted", "runs on this machine again"])?;
    ensure!(
        !has_pod(subnet)? && server.run("git -C subnet rev-parse HEAD")? == second,
        "the pod runs, or the clone is old"
    );
    server.until_output(RUNS, "aabb")?;
    pm2.check_apps(true)?;
    ensure!(
        server.run(lines)?.parse::<u32>()? > before && server.run("pm2 pid other")? == other,
        "the other subnet was disturbed"
    );
    server.until_output("cat .local/state/mycelium/adopt/*/replaced-*/1/subnet/runs", "a")?;
    server.until_output("git -C subnet status --short", "?? neurons/__pycache__/\n?? runs\n?? update.sh")
}

#[test]
#[ignore = "needs a cluster"]
fn old_program_runs_again_after_each_failure() -> Result<()> {
    // `helper` is a library without a package, which only the old machine has.
    let program = "import os, socket, sys
sys.path.append(os.environ['HOME']); open(os.environ['HOME'] + '/helper.py', 'a')
import helper
if 'KUBERNETES_SERVICE_HOST' in os.environ: raise SystemExit('this is no server')
server = socket.create_server(('', 18195)); NAME = 'a'";
    let chain = Chain { is_slow: true, ..Chain::default() };
    let pm2 = Pm2::start(Subnet::start_chain("adopt-faults", &json!({ "weights_rate_limit": 1 }), &chain)?, program)?;
    let server = &pm2.0;
    let pid = format!("pm2 pid {QUOTED}");
    let before = server.run(&pid)?;

    server.run("cp .bittensor/wallets/owner/hotkeys/validator .bittensor/wallets/owner/coldkey")?;
    let flags = format!("{QUOTED} --yes --hotkey-file=.bittensor/wallets/owner/coldkey");
    server.adopt(&flags, false, &["is a coldkey", "--close-port 18195", "helper.py`, which is not copied"])?;
    let flags = format!("{QUOTED} --yes --close-port=18195 --leave-out=helper.py");
    let public_key = json!({ "ss58Address": pm2.1.hotkey("validator")?, "secretSeed": null });
    server.run(&format!("kubectl -n $NAMESPACE create secret generic public --from-literal='hotkey={public_key}'"))?;
    server.adopt(&format!("{flags} --hotkey-secret=public --dry-run"), false, &["contains only the public key"])?;
    // The move of another subnet creates the hotkey's Secret while `doctor` runs.
    let secret = "hotkey-owner-validator --from-file=hotkey=.bittensor/wallets/owner/hotkeys/validator";
    let create = format!("kubectl --namespace={} create secret generic {secret}", pm2.1.name());
    let output = server.interrupt_with(&flags, "Plan:", &create)?;
    ensure!(output.contains("`import helper`") && output.contains("the old process is still running"), "{output}");
    ensure!(server.run(&pid)? == before, "the old program was stopped");

    let flags = format!("{flags} --skip-check=libraries,doctor");
    server.interrupt(&flags, "waiting:", "INT")?;
    ensure!(server.run(&pid)? == before, "the old program was stopped in the preparation");

    let output = server.interrupt(&flags, "received the data in /code/subnet", "INT")?;
    ensure!(output.contains("you interrupted it"), "{output}");
    pm2.check_apps(true)?;
    server.until_output(RUNS, "aa")?;

    let output = server.interrupt_with(&flags, "received the data in /code/subnet", REBOOT)?;
    ensure!(output.contains("deletes"), "{output}");
    pm2.check_apps(false)?;
    server.adopt(&flags, false, &["is being stopped and copied", "this is no server", "the migration was reverted"])?;
    ensure!(!has_pod(&pm2.1)?, "the pod runs beside the old program");
    pm2.check_apps(true)?;
    server.until_output(RUNS, "aaa")
}
