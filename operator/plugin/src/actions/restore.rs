//! `restore`: streams a local file into the program's directory, or into the store.

use std::fs::File;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::conditions::UP_TO_DATE;
use serde_json::json;

use super::backup::{Data, Transfer, exec, store_pod};
use super::first_start;
use super::target::Target;
use super::volume_pod::{VolumePod, state_volume};
use crate::kubectl::Kubectl;
use crate::wait::Progress;
use crate::{output, state_gate};

/// Put a backup into the directory of spec.state, or into the store.
///
/// For the state, the command suspends the node, replaces the files, and starts it again. The file can be any .tar.gz of a directory.
/// After `import --wait-for-state`, this is the first start of the program, and the archive must have no key of a wallet.
/// For the store, all programs keep running. A damaged file changes nothing.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium restore state val-1 scores.tar.gz --replace
  kubectl mycelium restore store val-1 store.db")]
pub(crate) struct Args {
    #[command(flatten)]
    transfer: Transfer,
    /// Replace the files or keys that exist. Without this flag, there must be none.
    #[arg(long)]
    replace: bool,
    /// Keep a file or directory of the archive that the command mistakes for the key of a wallet.
    #[arg(long, value_name = "PATH", value_delimiter = ',')]
    not_a_key: Vec<String>,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let (transfer, name) = (&args.transfer, args.transfer.file.display());
    ensure!(transfer.file.is_file(), "`{name}` is no file: enter the name of a backup");
    ensure!(
        transfer.data.is_whole(&args.open()?)?,
        "`{name}` is damaged, incomplete, or no backup of this kind: `state` takes a .tar.gz, and `store` a snapshot"
    );
    let target = Target::find(kubectl, &transfer.name)?;
    match transfer.data {
        Data::State => state(&target, args)?,
        Data::Store => {
            let command = args.command(&["snapshot", "restore", "-"]);
            exec(&target.kubectl, &store_pod(&target)?, &command, Some(args.open()?.into()), Stdio::null())?;
        }
    }
    target.say(&format!("restored from {name}"))
}

fn state(target: &Target, args: &Args) -> Result<()> {
    let timeout = &args.transfer.timeout;
    let is_first = state_gate::is_closed(&target.kubectl, &target.node)?;
    let mut target = target.clone();
    // A suspended node gets no pod.
    if is_first && target.node.spec["suspend"] != true {
        first_start::refuse_keys(args.open()?, &args.not_a_key)?;
        target = first_start::until_scheduled(&target, timeout)?;
    }
    target.check_managed()?;
    let volume = VolumePod::start(&target, args.transfer.max_mib, timeout)?;
    let import = |command: &[&str]| volume.state(&args.command(command), Some(args.open()?.into()), Stdio::null());
    let limit = args.transfer.limit();
    import(&["import", &limit, "--dry-run"])?;

    let name = target.node.reference();
    output::note(&format!("suspending {name}. If you interrupt this command, set spec.suspend to false again"));
    target.patch_node(&json!({ "spec": { "suspend": true } }))?;
    let stopped = target.until(timeout, |now| {
        ensure!(
            now.node.spec["suspend"] == true,
            "something has reset spec.suspend: pause your GitOps tool, and try again"
        );
        Ok(if now.pod.is_none() { Progress::Done(()) } else { Progress::Pending("the program has to stop".into()) })
    });
    let mut imported = stopped.and_then(|()| import(&["import", &limit]));
    if is_first && imported.is_ok() {
        imported = first_start::allow(&target);
    }
    let resumed = target.patch_node(&json!({ "spec": { "suspend": null } }));
    drop(volume);
    resumed.with_context(|| format!("{name} is still suspended: set spec.suspend to false"))?;
    imported?;
    output::note("the files are restored");
    let pod = target.until_ready(timeout, UP_TO_DATE, |_, pod| Ok(target.is_other(pod)))?;
    ensure!(
        state_volume(&json!(pod)) == state_volume(&json!(target.pod)),
        "a failover has given the program another volume in the meantime: run the command again"
    );
    Ok(())
}

impl Args {
    fn open(&self) -> Result<File> {
        File::open(&self.transfer.file).with_context(|| format!("cannot read `{}`", self.transfer.file.display()))
    }

    fn command<'a>(&self, words: &[&'a str]) -> Vec<&'a str> {
        words.iter().copied().chain(self.replace.then_some("--replace")).collect()
    }
}
