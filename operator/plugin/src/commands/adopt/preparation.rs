//! The migration steps that run while the old validator is still running.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use serde_json::{Value, json};

use super::baseline::Baseline;
use super::plan::Plan;
use super::record::{self, Stage};
use super::{Args, Check, transfer};
use crate::cluster::first_start;
use crate::cluster::kubectl::Kubectl;
use crate::cluster::space::Space;
use crate::cluster::wait::Timeout;
use crate::commands::install::Loader;
use crate::commands::prepare::{PrepareError, load_check, prepare};
use crate::{host, output};

/// Time limit for downloading and installing everything that the pod needs.
const INSTALLATION: Timeout = Timeout::new(Duration::from_hours(2));

pub(super) fn run(kubectl: &Kubectl, args: &Args, plan: &mut Plan) -> Result<()> {
    let kubectl = &plan.record.kubectl(kubectl);
    doctor(args, plan)?;
    if !plan.leftovers.is_empty() {
        let names = plan.leftovers.iter().map(String::as_str);
        let delete: Vec<&str> =
            ["delete", "--ignore-not-found", "--cascade=foreground", "--timeout=5m"].into_iter().chain(names).collect();
        output::print(&kubectl.run(&delete)?)?;
    }
    let resources = plan.record.path(record::RESOURCES)?;
    record::write(&resources, &json!({ "apiVersion": "v1", "kind": "List", "items": plan.objects }))?;
    plan.record.enter(Stage::Preparing)?;
    load_images(kubectl, plan)?;
    if let Some(secret) = &plan.secret {
        create(kubectl, &json!(secret)).or_else(|error| {
            // A migration for another subnet may have created the Secret since the plan was made.
            let (hotkey, _) = plan.hotkey.as_ref().context("the plan has no hotkey")?;
            let missing = hotkey.secret(kubectl, secret.metadata.name.as_deref().unwrap_or_default())?;
            if missing.is_some() { Err(error) } else { Ok(()) }
        })?;
    }
    output::print(&kubectl.run(&["apply", &format!("--filename={}", resources.display())])?)?;

    prepare_pod(kubectl, args, plan)?;
    transfer::copy_downloads(kubectl, &plan.record)?;
    plan.record.pod = kubectl.get(&["pod", &plan.record.pod_name()])?;
    // Read the baseline again, because the installation may have taken hours.
    if let Some(planned) = plan.record.baseline.take() {
        plan.record.baseline = Some(Baseline::read(kubectl, planned.subject, args.revert_after)?);
    }
    plan.record.old.check_unchanged()
}

fn prepare_pod(kubectl: &Kubectl, args: &Args, plan: &Plan) -> Result<()> {
    let check = load_check::Flags {
        skip_libraries: args.skips(Check::Libraries),
        copied_module: plan.summary.untracked_modules.clone(),
        same_packages: !args.skips(Check::Packages),
    };
    let target = first_start::find_held(kubectl, &plan.record.node)?;
    prepare(&target, &check, Space::default(), &INSTALLATION).map_err(|error| {
        let fix = match error.downcast_ref() {
            Some(PrepareError::OtherPackages) => "Install them with --install, or pass --skip-check=packages",
            Some(PrepareError::Step { name, .. }) if name == load_check::NAME => {
                "If this check is wrong, pass --skip-check=libraries"
            }
            _ => "Correct the cause, and repeat the command",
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
