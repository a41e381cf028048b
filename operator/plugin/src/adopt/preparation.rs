//! All of a move that happens while the old program runs.

use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::plan::Plan;
use super::record::{self, Stage};
use super::{Args, Check, worker};
use crate::install::Loader;
use crate::kubectl::Kubectl;
use crate::{host, output};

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
        create(kubectl, secret).or_else(|error| {
            // The move of another subnet can have created it since the plan.
            let (hotkey, _) = plan.hotkey.as_ref().context("the plan has no hotkey")?;
            let missing = hotkey.secret(kubectl, secret["metadata"]["name"].as_str().unwrap_or_default())?;
            if missing.is_some() { Err(error) } else { Ok(()) }
        })?;
    }
    output::print(&kubectl.run(&["apply", &format!("--filename={}", resources.display())])?)?;

    let mut prepare = worker::plugin(kubectl, &["prepare", &plan.record.node, "--timeout=2h"])?;
    prepare.args(plan.sheet.untracked_modules.iter().map(|name| format!("--copied-module={name}")));
    for (flag, is_on) in
        [("--skip-libraries", args.skips(Check::Libraries)), ("--same-packages", !args.skips(Check::Packages))]
    {
        if is_on {
            prepare.arg(flag);
        }
    }
    // Its last line tells a person to stop the old program.
    ensure!(
        prepare.stdout(Stdio::null()).status()?.success(),
        "the pod could not be prepared: correct the cause above, and repeat the command. \
         If a check is wrong, pass --skip-check=libraries or --skip-check=packages"
    );

    // Models take long to copy, and seldom change.
    let begun = Timestamp::now().as_second();
    for transfer in plan.record.transfers.iter().filter(|transfer| worker::is_cache(transfer)) {
        worker::copy(kubectl, &plan.record, transfer)?;
    }
    plan.record.cached_at = Some(begun);
    plan.record.pod = kubectl.get(&["pod", &plan.record.pod_name()])?;
    plan.record.old.check_unchanged()
}

fn doctor(args: &Args, plan: &Plan) -> Result<()> {
    let (hotkey, netuid) = plan.hotkey.as_ref().context("the plan has no hotkey")?;
    if args.skips(Check::Doctor) {
        return Ok(());
    }
    let has_hook = plan.objects.last().is_some_and(|node| node["spec"]["wallet"]["mode"].is_null());
    let python = plan.sheet.python.as_deref().filter(|_| has_hook);
    let kind = plan.record.node.split('/').next().unwrap_or_default();
    plan.chain.doctor(&hotkey.file, (kind, *netuid), python)
}

fn load_images(kubectl: &Kubectl, plan: &Plan) -> Result<()> {
    for (id, name) in &plan.sheet.local_images {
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
