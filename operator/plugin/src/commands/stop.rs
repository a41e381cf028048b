//! `stop`: suspends a workload, and records that `start` may resume it.

use anyhow::Result;
use crds::v1alpha1::{Network, NetworkGroupStatus, VoterStatus};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::selection::Selection;
use crate::cluster::storage::network_resource;
use crate::cluster::suspension::{self, Suspension};
use crate::cluster::target::Target;
use crate::cluster::wait::Wait;
use crate::cluster::workload::Workload;
use crate::output;

/// Stop a validator or miner until you start it again.
///
/// The operator deletes the pod, and keeps its volumes. A stopped validator does not set weights, does not update, and
/// does not raise alerts. The command sets spec.suspend, so leave that field out of git if you use Argo CD or Flux.
///
/// Only `start` undoes this command, even if a backup, a restore or `adopt` is running.
///
/// The command needs permission to patch the resource.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  kubectl mycelium stop val-1 val-2
  kubectl mycelium stop --all")]
pub(crate) struct Args {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    args.selection.run(kubectl, "stop", |_| None, |target| stop(&target, args))
}

fn stop(target: &Target, args: &Args) -> Result<()> {
    target.check_not_paused()?;
    let result = match suspension::stop(target)? {
        None => "stopped",
        Some(Suspension::Stop | Suspension::StopAfterOther) => "was already stopped",
        Some(Suspension::RevertedMigration | Suspension::Restore | Suspension::Other) => {
            "was already suspended, and now stays stopped until `start`"
        }
    };
    if let Some(warning) = majority_warning(target) {
        output::note(&warning);
    }
    if !args.wait.is_on {
        return target.say("stop requested");
    }
    target.until_stopped(&args.wait.timeout)?;
    target.say(result)
}

/// Returns a warning if the validators that keep running can no longer write to a store that is in use. Returns `None`
/// if the user may not read the Network or its validators.
fn majority_warning(target: &Target) -> Option<String> {
    if !target.workload.is_validator() {
        return None;
    }
    let network = target.workload.network();
    let group = target.kubectl.get::<Network>(&[&network_resource(network)]).ok()?.status?.group?;
    if !group.has_keys {
        return None;
    }
    let mut stopped = Workload::list(&target.kubectl, true).or_else(|_| Workload::list(&target.kubectl, false)).ok()?;
    stopped.retain(|one| one.is_validator() && one.is_suspended());
    let stopped: Vec<String> = stopped.iter().map(|one| format!("{}/{}", one.namespace(), one.name())).collect();
    minority(&group, &stopped).map(|running| {
        let voters = group.voters.len();
        format!(
            "warning: without {}, only {running} of the {voters} voters in Network {network} run, \
             so its store accepts no writes until you start enough of them. Weights are not affected",
            target.workload.reference()
        )
    })
}

/// Returns how many voters still run, if there are some, but too few for a majority.
fn minority(group: &NetworkGroupStatus, stopped: &[String]) -> Option<usize> {
    let runs = |voter: &&VoterStatus| voter.name.as_ref().is_none_or(|name| !stopped.contains(name));
    let running = group.voters.iter().filter(runs).count();
    (running > 0 && 2 * running <= group.voters.len()).then_some(running)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_validators_that_are_left_without_a_majority_need_a_warning() {
        let names = ["a/1", "a/2", "b/1"].map(String::from);
        let voters = names.iter().map(|name| VoterStatus { name: Some(name.clone()), ..VoterStatus::default() });
        let group = NetworkGroupStatus { voters: voters.collect(), ..NetworkGroupStatus::default() };
        assert_eq!([1, 2, 3].map(|count| minority(&group, &names[..count])), [None, Some(1), None]);
    }
}
