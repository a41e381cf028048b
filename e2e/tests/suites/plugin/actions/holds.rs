//! Tests what happens when a backup or restore meets `stop`, is killed, or finds its Validator deleted.

use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use e2e::command;
use e2e::wait::wait_until;
use serde_json::json;

use super::paused::Paused;
use super::{POD, VALIDATOR, deploy, fails, pod, python, spec, succeeds, text};
use crate::wallet::subnet::{PATIENCE, Subnet};
use crate::world::mycelium;

/// Waits until the status lists exactly the holds with these reasons.
pub(crate) fn until_holds(subnet: &Subnet, node: &str, reasons: &[&str]) -> Result<()> {
    subnet.until_condition(node, "Held", if reasons.is_empty() { "False" } else { "True" })?;
    wait_until(PATIENCE, &format!("{node} to have the holds {reasons:?}"), || {
        let found = subnet.run(&["get", node, "--output=jsonpath={.status.holds[*].reason}"])?;
        ensure!(found.split_whitespace().eq(reasons.iter().copied()), "it has [{found}]");
        Ok(())
    })
}

/// Stores a hold, as `restore all` leaves it once the volumes are complete, or as `adopt --back` does.
fn store_hold(subnet: &Subnet, reason: &str) -> Result<()> {
    let hold = json!({
        "reason": reason, "id": "1", "owner": "test", "since": jiff::Timestamp::now(), "hasData": true, "isRestoreAll": true,
    });
    let patch = json!({ "data": { "holds.v1.json": json!({ "holds": [hold] }).to_string() } });
    subnet.run(&["patch", "configmap", &format!("{POD}-holds"), "--type=merge", &format!("--patch={patch}")]).map(drop)
}

fn write_scores(subnet: &Subnet, scores: &str) -> Result<()> {
    python(subnet, &format!("open('/data/scores', 'w').write('{scores}')")).map(drop)
}

fn scores(subnet: &Subnet) -> Result<String> {
    wait_until(PATIENCE, "the scores", || python(subnet, "print(open('/data/scores').read())"))
}

/// Starts a validator with the scores `newer`, and returns an archive with its earlier scores `saved`.
fn deploy_with_archive(subnet: &Subnet, directory: &Path) -> Result<PathBuf> {
    let archive = directory.join("state.tar.gz");
    deploy(subnet, spec())?;
    write_scores(subnet, "saved")?;
    succeeds(subnet, &["backup", "state", "validator", text(&archive)?])?;
    write_scores(subnet, "newer")?;
    Ok(archive)
}

#[test]
#[ignore = "needs a cluster"]
fn validator_that_is_stopped_during_a_restore_stays_stopped() -> Result<()> {
    let (subnet, directory) = (&Subnet::start("restore-stop")?, tempfile::tempdir()?);
    let archive = deploy_with_archive(subnet, directory.path())?;
    let restore = Paused::start(subnet, POD, &["restore", "state", "validator", text(&archive)?, "--replace"])?;
    succeeds(subnet, &["stop", "validator"])?;
    restore.finish()?;

    until_holds(subnet, VALIDATOR, &[])?;
    ensure!(subnet.get(VALIDATOR)?["spec"]["suspend"] == true && pod(subnet).is_err(), "the restore has started it");
    succeeds(subnet, &["start", "validator"])?;
    ensure!(scores(subnet)? == "saved");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn killed_restore_holds_the_validator_until_it_is_repeated() -> Result<()> {
    let (subnet, directory) = (&Subnet::start("restore-killed")?, tempfile::tempdir()?);
    let archive = deploy_with_archive(subnet, directory.path())?;
    let restore = ["restore", "state", "validator", text(&archive)?, "--replace"];
    Paused::start(subnet, POD, &restore)?.kill();
    until_holds(subnet, VALIDATOR, &["Restoring"])?;
    fails(subnet, &["start", "validator"], "--force")?;

    subnet.run(&["delete", VALIDATOR, "--cascade=foreground"])?;
    subnet.deploy("validator", spec())?;
    until_holds(subnet, VALIDATOR, &["Restoring"])?;
    ensure!(pod(subnet).is_err(), "the new Validator runs on half-restored data");

    succeeds(subnet, &restore)?;
    ensure!(scores(subnet)? == "saved");
    until_holds(subnet, VALIDATOR, &[])?;

    // A user who has named the wrong archive interrupts the restore, and keeps the files.
    write_scores(subnet, "newest")?;
    Paused::start(subnet, POD, &restore)?.kill();
    succeeds(subnet, &["start", "validator", "--force"])?;
    ensure!(scores(subnet)? == "newest");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn killed_backup_ends_by_itself_and_no_copy_changes_the_spec() -> Result<()> {
    let (subnet, directory) = (&Subnet::start("backup-killed")?, tempfile::tempdir()?);
    let archive = deploy_with_archive(subnet, directory.path())?;
    let generation = || anyhow::Ok(subnet.get(VALIDATOR)?["metadata"]["generation"].take());
    let temporary_pods = || subnet.run(&["get", "pods", "--selector=mycelium.network/files-of", "--output=name"]);
    let before = generation()?;
    // A backup only stops a validator that seems to run a database server.
    python(subnet, "import os; os.mkdir('/data/postgres'); open('/data/postgres/PG_VERSION', 'w').write('15')")?;
    let destination = directory.path().join("backup");
    let backup = ["backup", "all", text(&destination)?, "--stop"];

    let paused = Paused::start(subnet, POD, &backup)?;
    until_holds(subnet, VALIDATOR, &["BackingUp"])?;
    ensure!(!temporary_pods()?.is_empty(), "the backup has no temporary pod");
    paused.kill();
    wait_until(PATIENCE, "the hold to expire", || pod(subnet))?;
    ensure!(temporary_pods()?.is_empty(), "the validator has started beside the backup's pod");
    subnet.until_condition(&format!("pod/{POD}"), "Ready", "True")?;

    // A backup that is repeated at once takes the hold over, and ends it.
    Paused::start(subnet, POD, &backup)?.kill();
    succeeds(subnet, &backup)?;
    ensure!(pod(subnet).is_ok(), "the validator is still stopped");
    succeeds(subnet, &["restore", "state", "validator", text(&archive)?, "--replace"])?;
    ensure!(scores(subnet)? == "saved");
    ensure!(generation()? == before, "the spec was changed");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn deleted_validator_returns_from_a_backup_with_its_newer_scores() -> Result<()> {
    let (subnet, directory) = (&Subnet::start("recreate")?, tempfile::tempdir()?);
    let backup = text(directory.path())?;
    deploy(subnet, spec())?;
    write_scores(subnet, "saved")?;
    succeeds(subnet, &["backup", "all", backup])?;
    write_scores(subnet, "newer")?;
    subnet.run(&["delete", VALIDATOR])?;

    let restore = ["restore", "all", backup, "--yes"];
    ensure!(succeeds(subnet, &restore)?.contains("recreate it, keep its volumes"));
    ensure!(scores(subnet)? == "newer");
    ensure!(!succeeds(subnet, &restore)?.contains("already restored"));

    // The command was interrupted, and GitOps has applied the manifest since.
    subnet.run(&["delete", VALIDATOR])?;
    store_hold(subnet, "Restoring")?;
    subnet.deploy("validator", spec())?;
    until_holds(subnet, VALIDATOR, &["Restoring"])?;
    succeeds(subnet, &restore)?;
    ensure!(scores(subnet)? == "newer");

    subnet.run(&["delete", VALIDATOR])?;
    store_hold(subnet, "MigrationReverted")?;
    ensure!(succeeds(subnet, &restore)?.contains("keep suspended"));
    ensure!(subnet.get(VALIDATOR)?["spec"]["suspend"] == true);
    until_holds(subnet, VALIDATOR, &["MigrationReverted"])
}

#[test]
#[ignore = "needs a cluster"]
fn backup_of_a_stopped_validator_does_not_stop_it_again() -> Result<()> {
    let (subnet, directory) = (&Subnet::start("stopped-backup")?, tempfile::tempdir()?);
    let backup = text(directory.path())?;
    deploy(subnet, spec())?;
    write_scores(subnet, "saved")?;
    succeeds(subnet, &["stop", "validator"])?;
    succeeds(subnet, &["backup", "all", backup])?;
    succeeds(subnet, &["start", "validator"])?;
    write_scores(subnet, "newer")?;
    succeeds(subnet, &["restore", "all", backup, "--replace", "--yes"])?;
    ensure!(scores(subnet)? == "saved");
    Ok(())
}

#[test]
#[ignore = "needs a cluster"]
fn fresh_scores_on_a_wiped_volume_do_not_replace_the_archive() -> Result<()> {
    let (subnet, directory) = (&Subnet::start("wiped")?, tempfile::tempdir()?);
    let backup = ["backup", "all", text(directory.path())?];
    deploy(subnet, spec())?;
    write_scores(subnet, "saved")?;
    succeeds(subnet, &backup)?;
    succeeds(subnet, &["restart", "validator"])?;
    succeeds(subnet, &backup)?;

    python(subnet, "import os; os.remove('/data/scores')")?;
    succeeds(subnet, &["restart", "validator"])?;
    write_scores(subnet, "fresh")?;
    let (status, _, error) = command::finish(&mut mycelium(&subnet.world, subnet.name(), &backup)?, b"")?;
    ensure!(status.code() == Some(1) && error.contains("has disappeared"), "{error}");
    succeeds(subnet, &["restore", "all", text(directory.path())?, "--replace", "--yes"])?;
    ensure!(scores(subnet)? == "saved");
    succeeds(subnet, &backup).map(drop)
}
