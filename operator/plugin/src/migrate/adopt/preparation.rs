//! The migration steps that run while the old validator is still running.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use crds::v1alpha1::hold::HoldReason;
use serde_json::{Value, json};

use super::baseline::Baseline;
use super::plan::Plan;
use super::record::{self, Stage};
use super::{Args, Check, transfer};
use crate::cluster::control::record_name;
use crate::cluster::hold::Taken;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::space::Space;
use crate::cluster::target::Target;
use crate::cluster::wait::Timeout;
use crate::install::Loader;
use crate::migrate::prepare::{OtherPackages, load_check, prepare};
use crate::volume::pod::StepFailed;
use crate::{host, output};

/// Time limit for downloading and installing everything that the pod needs.
const INSTALLATION: Timeout = Timeout::new(Duration::from_hours(2));

/// Prepares the pod without starting the subnet's code, so that the later downtime is short:
///
/// 1. Runs `doctor` for the hotkey.
/// 2. Deletes the objects left by an earlier attempt.
/// 3. Saves the planned objects and the migration's state on the host.
/// 4. Imports local images, creates the hotkey's Secret, takes the workload's hold, and applies the objects.
/// 5. Downloads and installs what the pod needs, and copies the models in `~/.cache`.
/// 6. Reads the baseline, the chain state that the pod is later compared with, again.
/// 7. Checks that no updater has changed the old validator's code in the meantime.
pub(super) fn run(kubectl: &Kubectl, args: &Args, plan: &mut Plan) -> Result<()> {
    let kubectl = &plan.record.kubectl(kubectl);
    doctor(args, plan)?;
    delete_leftovers(kubectl, plan)?;

    let resources = plan.record.path(record::RESOURCES)?;
    record::write(&resources, &json!({ "apiVersion": "v1", "kind": "List", "items": plan.objects }))?;
    plan.record.enter(Stage::Preparing)?;

    load_images(kubectl, plan)?;
    create_hotkey_secret(kubectl, plan)?;
    hold_new_workload(kubectl, plan)?;
    output::print(&kubectl.run(&["apply", &format!("--filename={}", resources.display())])?)?;

    prepare_pod(kubectl, args, plan)?;
    transfer::copy_downloads(kubectl, &plan.record)?;
    plan.record.pod = kubectl.get(&["pod", &plan.record.pod_name()])?;

    // Read the baseline again, because the installation may have taken hours.
    let planned = plan.record.baseline.take();
    if let Some(planned) = planned {
        plan.record.baseline = Some(Baseline::read(kubectl, planned.subject, args.revert_after)?);
    }
    plan.record.old.check_unchanged()
}

fn delete_leftovers(kubectl: &Kubectl, plan: &Plan) -> Result<()> {
    if plan.leftovers.is_empty() {
        return Ok(());
    }
    let mut delete = vec!["delete", "--ignore-not-found", "--cascade=foreground", "--timeout=5m"];
    delete.extend(plan.leftovers.iter().map(String::as_str));
    output::print(&kubectl.run(&delete)?)
}

/// Makes the workload wait for its data from the moment it exists. The records of an earlier workload with its name are
/// deleted, because they would say that the data has arrived.
fn hold_new_workload(kubectl: &Kubectl, plan: &Plan) -> Result<()> {
    let resource = plan.objects.last().context("the plan has no Validator or Miner")?;
    let target = Target { kubectl: kubectl.clone(), workload: serde_json::from_value(resource.clone())?, pod: None };
    if target.reload()?.is_some() {
        return Ok(());
    }
    let history = format!("configmap/{}", target.workload.history_name());
    kubectl.run(&["delete", "--ignore-not-found", &history, &record_name(&target)])?;
    Taken::take(&target, HoldReason::WaitingForData, |_, hold| {
        hold.is_migration = true;
        Ok(())
    })?;
    Ok(())
}

/// Creates the hotkey's Secret, unless it already exists with the same hotkey.
fn create_hotkey_secret(kubectl: &Kubectl, plan: &Plan) -> Result<()> {
    let Some(secret) = &plan.secret else { return Ok(()) };
    let Err(error) = create(kubectl, &json!(secret)) else { return Ok(()) };

    // A migration for another subnet may have created the Secret since the plan was made.
    let (hotkey, _) = plan.hotkey.as_ref().context("the plan has no hotkey")?;
    let name = secret.metadata.name.as_deref().unwrap_or_default();
    let is_still_missing = hotkey.secret(kubectl, name)?.is_some();
    if is_still_missing { Err(error) } else { Ok(()) }
}

/// Downloads and installs what the pod needs, and checks its libraries and packages. Adds the fix to any error.
fn prepare_pod(kubectl: &Kubectl, args: &Args, plan: &Plan) -> Result<()> {
    let check = load_check::Flags {
        skip_libraries: args.skips(Check::Libraries),
        copied_module: plan.summary.untracked_modules.clone(),
        same_packages: !args.skips(Check::Packages),
    };
    let target = Target::find_for_hold(kubectl, &plan.record.node, &transfer::MOUNT)?;
    prepare(&target, &check, Space::default(), &INSTALLATION).map_err(|error| {
        let fix = if error.is::<OtherPackages>() {
            "Install them with --install, or pass --skip-check=packages"
        } else if error.downcast_ref::<StepFailed>().is_some_and(|step| step.name == load_check::NAME) {
            "If this check is wrong, pass --skip-check=libraries"
        } else {
            "Correct the cause, and repeat the command"
        };
        anyhow!("{error:#}\n{fix}")
    })
}

fn doctor(args: &Args, plan: &Plan) -> Result<()> {
    let (hotkey, netuid) = plan.hotkey.as_ref().context("the plan has no hotkey")?;
    if args.skips(Check::Doctor) {
        return Ok(());
    }
    let kind = plan.record.node.split('/').next().unwrap_or_default();
    plan.chain.doctor(&hotkey.file, (kind, *netuid), plan.summary.python.as_deref())
}

/// Imports the images that are in no registry from the host's Docker into the cluster.
fn load_images(kubectl: &Kubectl, plan: &Plan) -> Result<()> {
    for (id, name) in &plan.summary.local_images {
        output::note(&output::line(&format!("importing {name}")));
        let loader = Loader::find(kubectl)?.context("the cluster cannot import images")?;
        let archive = tempfile::NamedTempFile::new_in(record::directory(plan.record.name())?)?;
        host::run(Command::new("docker").args(["tag", id, name]))?;
        host::run(Command::new("docker").args(["save", "--output"]).arg(archive.path()).arg(name))?;
        loader.load(archive.path())?;
    }
    Ok(())
}

fn create(kubectl: &Kubectl, secret: &Value) -> Result<()> {
    output::print(&kubectl.send(&["create", "--filename=-"], secret).context("cannot create the hotkey's Secret")?)
}
