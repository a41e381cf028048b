//! Tests `shell` on a validator that runs from an image. `wallet::git` covers one that runs from git.

use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};
use e2e::command;
use e2e::wait::wait_until;
use serde_json::json;

use super::{VALIDATOR, spec};
use crate::plugin::actions::{POD, deploy, fails, pod, python, succeeds};
use crate::plugin::mycelium;
use crate::wallet::subnet::{PATIENCE, Subnet};

const SHELL_PODS: &str = "--selector=mycelium.network/purpose=Shell";

#[test]
#[ignore = "needs a cluster"]
fn shell_edits_the_files_of_a_stopped_validator_and_holds_it() -> Result<()> {
    let subnet = &Subnet::start("shell")?;
    let mut spec = spec("import signal; signal.pause()")?;
    spec["wallet"] = json!({ "mode": "Mounted" });
    spec["template"]["spec"]["containers"][0]["env"] = json!([{ "name": "LEVEL", "value": "info" }]);
    deploy(subnet, spec)?;
    let shell = |input: &str| {
        let (status, output, _) =
            command::finish(&mut mycelium(&subnet.world, subnet.name(), &["shell", "validator"])?, input.as_bytes())?;
        Ok::<_, anyhow::Error>((status.code(), output))
    };
    let keys = r#"python3 -c "import glob; print(len(glob.glob('$BT_WALLET_PATH/*/hotkeys/default')))""#;
    let found = shell(&format!("echo old >scores; echo $PWD $LEVEL; {keys}; exit 7"))?;
    ensure!(found == (Some(7), "/data info\n1\n".into()), "{found:?}");
    fails(subnet, &["shell", "validator", "--container=typo"], "choose from main")?;

    succeeds(subnet, &["stop", "validator"])?;
    let found = shell(&format!("cat scores; echo new >scores; echo $PWD $LEVEL; {keys}; exit 7"))?;
    ensure!(found == (Some(7), "old\n/data info\n0\n".into()), "{found:?}");
    ensure!(subnet.run(&["get", "pods", SHELL_PODS, "--output=name"])?.is_empty());

    let mut open = mycelium(&subnet.world, subnet.name(), &["shell", "validator"])?;
    let mut open = open.stdin(Stdio::piped()).process_group(0).spawn()?;
    subnet.until_condition(VALIDATOR, "Held", "True")?;
    wait_until(PATIENCE, "the shell's pod", || subnet.run(&["wait", "pods", SHELL_PODS, "--for=condition=Ready"]))?;
    fails(subnet, &["shell", "validator"], "exit that shell")?;
    ensure!(succeeds(subnet, &["start", "validator"])?.contains("does not run yet") && pod(subnet).is_err());

    // The connection to the server breaks.
    command::run(Command::new("kill").args(["-KILL", "--", &format!("-{}", open.id())]))?;
    open.wait()?;
    subnet.until_condition(&format!("pod/{POD}"), "Ready", "True")?;
    ensure!(subnet.run(&["get", "pods", SHELL_PODS, "--output=name"])?.is_empty());
    ensure!(python(subnet, "print(open('scores').read())")? == "new");
    Ok(())
}
