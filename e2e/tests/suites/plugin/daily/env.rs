//! Tests `env`. The test of the log covers its automatic rollback.

use anyhow::{Result, ensure};
use e2e::command;
use serde_json::json;

use super::{VALIDATOR, spec, until_working};
use crate::plugin::actions::{deploy, fails, python, succeeds};
use crate::plugin::mycelium;
use crate::wallet::subnet::Subnet;

#[test]
#[ignore = "needs a cluster"]
fn change_stays_secret_and_undo_restores_the_old_values() -> Result<()> {
    let subnet = &Subnet::start("env")?;
    subnet.run(&[
        "create",
        "secret",
        "generic",
        "dotenv",
        "--from-literal=KEY=hidden-1",
        "--from-literal=OLD=hidden",
    ])?;
    let mut spec = spec("import signal; signal.pause()")?;
    let main = &mut spec["template"]["spec"]["containers"][0];
    main["env"] = json!([{ "name": "LEVEL", "value": "info" }]);
    main["envFrom"] = json!([{ "secretRef": { "name": "dotenv" } }]);
    deploy(subnet, spec)?;
    until_working(subnet, 1)?;
    let values = || python(subnet, "import os; print(*map(os.environ.get, ['KEY', 'OLD', 'LEVEL']))");

    fails(subnet, &["env", "validator", "LEVEL=debug", "TYPO-"], "has no variable `TYPO`")?;
    fails(subnet, &["env", "validator", "--stdin=KEY"], "standard input is empty")?;
    ensure!(succeeds(subnet, &["env", "validator", "KEY=hidden-1"])?.contains("already has"));

    let mut change =
        mycelium(&subnet.world, subnet.name(), &["env", "validator", "OLD-", "LEVEL=$(KEY)", "--stdin=KEY"])?;
    command::run_with_input(&mut change, "\u{feff}hidden-2 $(x)\r\n".as_bytes())?;
    ensure!(values()? == "hidden-2 $(x) None $(KEY)");
    let listed = succeeds(subnet, &["env", "validator"])?;
    ensure!(listed.contains("KEY") && listed.contains("LEVEL") && !listed.contains("OLD"), "{listed}");
    let visible = listed + &subnet.run(&["get", "validators,pods,configmaps", "--output=json"])?;
    ensure!(!visible.contains("hidden"), "{visible}");

    until_working(subnet, 2)?;
    succeeds(subnet, &["undo", "validator"])?;
    ensure!(values()? == "hidden-1 hidden info");
    until_working(subnet, 1)?;
    let problems = subnet.get(VALIDATOR)?["status"]["problems"].to_string();
    let why = succeeds(subnet, &["why", "validator"])?;
    ensure!(!problems.contains("RolledBack") && why.contains("the edit in the spec does not run"), "{problems} {why}");
    Ok(())
}
