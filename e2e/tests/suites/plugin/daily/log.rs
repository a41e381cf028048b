//! Follows numbered lines through everything that used to delete a log. The test kills the API server.

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use e2e::cluster::daemon;
use e2e::command;
use e2e::layout::Layout;
use e2e::wait::wait_until;
use rustix::process::Signal;
use serde_json::json;

use super::{VALIDATOR, spec, until_working};
use crate::plugin::actions::{POD, deploy, python, succeeds};
use crate::plugin::mycelium;
use crate::wallet::subnet::{PATIENCE, Subnet};

/// Prints twenty numbers a second, and one more when it is asked to stop. A file or a variable makes it crash.
const COUNTER: &str = "
import os, signal, sys, time
stops = []
signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
def count():
    number = int(open('number').read()) + 1 if os.path.exists('number') else 1
    open('next', 'w').write(str(number)); os.replace('next', 'number')
    print(number)
def is_asked(name):
    return os.path.exists(name) and not os.remove(name)
while not stops:
    count()
    if 'BROKEN' in os.environ: sys.exit(2)
    if is_asked('exit'): print('last words', end=''); sys.exit(3)
    if is_asked('allocate'): print('allocating'); b'x' * (1 << 30)
    time.sleep(0.05)
count()";

fn logs(subnet: &Subnet, flags: &[&str]) -> Result<String> {
    command::run(&mut mycelium(&subnet.world, subnet.name(), &[&["logs", "validator"], flags].concat())?)
}

fn numbers(log: &str) -> Vec<u32> {
    log.lines().filter_map(|line| line.parse().ok()).collect()
}

fn crash(subnet: &Subnet, file: &str, cause: &str) -> Result<()> {
    // An out-of-memory kill also ends this command.
    drop(python(subnet, &format!("open('{file}', 'w')")));
    wait_until(PATIENCE, cause, || {
        let crashes = subnet.get(VALIDATOR)?["status"]["crashes"].to_string();
        ensure!(crashes.contains(cause), "{crashes}");
        python(subnet, "pass").map(drop)
    })
}

fn interrupt_api_server() -> Result<()> {
    let layout = Layout::new(std::env::var_os("MYCELIUM_HOME").map(Into::into))?;
    let pid = daemon::Registry::new(&layout).pid("kube-apiserver").context("no kube-apiserver runs")?;
    daemon::signal(pid, Signal::KILL);
    ensure!(daemon::wait_gone(&[pid], Duration::from_mins(1)), "the API server still runs");
    let mut start = Command::new(env!("CARGO_BIN_EXE_mycelium-cluster"));
    command::run(start.arg("start").current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))).map(drop)
}

/// Checks what a user gets who may read the log, but not exec.
fn check_reader(subnet: &Subnet) -> Result<()> {
    let resources = "--resource=validators.mycelium.network,miners.mycelium.network";
    subnet.run(&["create", "role", "lister", "--verb=list", resources])?;
    subnet.run(&["create", "role", "reader", "--verb=get", "--resource=pods,pods/log"])?;
    for role in ["lister", "reader"] {
        subnet.run(&["create", "rolebinding", role, "--role", role, "--user=reader"])?;
    }
    let mut reader = mycelium(&subnet.world, subnet.name(), &["logs", "validator", "--since=7d", "--as=reader"])?;
    let (status, log, note) = command::finish(&mut reader, b"")?;
    ensure!(status.success() && note.contains("only the log of the current pod"), "{note}");
    ensure!(numbers(&log).first().is_some_and(|first| *first > 1), "{log}");

    let account = format!("--as=system:serviceaccount:{}:{POD}", subnet.name());
    let other =
        subnet.run(&["get", "--raw", &format!("/api/v1/namespaces/{}/pods/chain/log", subnet.name()), &account]);
    ensure!(other.is_err_and(|error| format!("{error:#}").contains("Forbidden")), "the sidecar reads another pod");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn each_line_and_crash_outlives_its_pod() -> Result<()> {
    let subnet = &Subnet::start("log")?;
    let mut spec = spec(COUNTER)?;
    spec["template"]["spec"]["containers"][0]["resources"] = json!({ "limits": { "memory": "64Mi" } });
    spec["watchdog"] = json!({ "retries": false });
    deploy(subnet, spec)?;
    until_working(subnet, 1)?;
    let directory = tempfile::tempdir()?;
    let output = directory.path().join("followed");
    let mut command = mycelium(&subnet.world, subnet.name(), &["logs", "validator", "--since=1h", "--follow"])?;
    // It ends when the validator is deleted, also after a failure.
    let mut follower = command.stdout(File::create(&output)?).stderr(Stdio::null()).spawn()?;

    crash(subnet, "allocate", "out of memory, with a limit of 64Mi")?;
    crash(subnet, "exit", "exit code 3")?;
    succeeds(subnet, &["env", "validator", "VERSION=2"])?;
    let why = command::finish(&mut mycelium(&subnet.world, subnet.name(), &["why", "validator"])?, b"")?.1;
    ensure!(why.contains("container `main` of revision 1: exit code 3") && why.contains("    last words\n"), "{why}");
    check_reader(subnet)?;
    until_working(subnet, 2)?;
    let so_far = fs::read_to_string(&output)?;
    ensure!(so_far.contains("new pod: revision 2 (edit)"), "{so_far}");
    ensure!(numbers(&so_far).iter().zip(1..).all(|(found, expected)| *found == expected), "{so_far}");

    interrupt_api_server()?;
    succeeds(subnet, &["env", "validator", "BROKEN=1", "--wait=false"])?;
    subnet.until_condition(VALIDATOR, "UpToDate", "False")?;
    wait_until(PATIENCE, "the crash of revision 3", || {
        ensure!(succeeds(subnet, &["history", "validator", "-o=json"])?.contains("exit code 2"));
        Ok(())
    })?;
    until_working(subnet, 2)?;
    ensure!(python(subnet, "import os; print(os.environ['VERSION'], 'BROKEN' in os.environ)")? == "2 False");
    succeeds(subnet, &["stop", "validator"])?;

    let last: u32 = succeeds(subnet, &["shell", "validator", "--", "cat", "number"])?.parse()?;
    let log = logs(subnet, &["--since=7d"])?;
    ensure!(numbers(&log) == Vec::from_iter(1..=last), "the last number is {last}:\n{log}");
    let notes: Vec<&str> = log.lines().filter(|line| line.starts_with("---") && !line.contains("restarted")).collect();
    let expected = ["1 (no pod has worked yet)", "2 (edit)", "3 (edit)", "2 (rolled back from revision 3)"];
    ensure!(notes.len() == 4 && notes.iter().zip(expected).all(|(note, words)| note.contains(words)), "{notes:#?}");
    let history = succeeds(subnet, &["history", "validator"])?;
    ensure!(history.contains("of revision 1: out of memory, with a limit of 64Mi"), "{history}");

    let stamped = logs(subnet, &["--tail=3", "--timestamps"])?;
    let (time, _) = stamped.split_once(' ').context("there is no time")?;
    ensure!(numbers(&logs(subnet, &["--since-time", time])?) == [last - 2, last - 1, last], "{stamped}");

    subnet.run(&["delete", VALIDATOR])?;
    ensure!(follower.wait()?.success());
    Ok(())
}
