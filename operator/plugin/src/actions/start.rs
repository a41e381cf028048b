//! `start`: opens the gate of a node that waits for its data.

use anyhow::{Result, bail, ensure};
use crds::v1alpha1::conditions::READY;

use super::first_start::{self, COPIED, COPYING};
use super::prepare;
use super::target::Target;
use super::wait::Wait;
use crate::kubectl::Kubectl;
use crate::state_gate;

/// Start an imported node for the first time. Stop the old program and copy its data first.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium start val-1")]
pub(crate) struct Args {
    /// NAME, validator/NAME or miner/NAME.
    name: String,
    /// Start although a copy is incomplete, or there was none.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find_managed(kubectl, &args.name)?;
    if !state_gate::is_closed(kubectl, &target.node)? {
        return target.say("does not wait for this command");
    }
    if !args.force {
        let annotations = target.node.metadata.annotations.clone().unwrap_or_default();
        if let Some((_, path)) = annotations.iter().find(|(name, _)| name.starts_with(COPYING)) {
            bail!("the copy to `{path}` is incomplete: repeat it, or pass --force");
        }
        ensure!(annotations.contains_key(COPIED), "no data was copied: run `kubectl mycelium copy`, or pass --force");
    }
    prepare::remove_pod(&target)?;
    first_start::allow(&target)?;
    // The kubelet would try the mount again only after up to two minutes.
    target.kubectl.run(&["delete", "pod", &target.object_name(), "--ignore-not-found", "--wait=false"])?;
    if args.wait.is_on {
        target.until_ready(&args.wait.timeout, READY, |_, pod| Ok(target.is_other(pod)))?;
    }
    target.say("started")
}
