//! `undo`: rolls back to the pod from before the last change. The operator decides whether such a pod exists.

use anyhow::{Result, bail};
use crds::v1alpha1::Phase;
use crds::v1alpha1::annotations::{CLEAN, RESTORE_FILES, UNDO, UNDO_REFUSED};
use crds::v1alpha1::conditions::UP_TO_DATE;
use jiff::Timestamp;
use serde_json::json;

use crate::cluster::kubectl::Kubectl;
use crate::cluster::target::{Target, annotation, fingerprint, images};
use crate::cluster::wait::{Progress, Wait};
use crate::output;
use crate::view::files;

/// Roll back the last update or edit.
///
/// The operator restores the previous working revision, and marks the change as failed even if it passed its trial.
/// Auto-update will not install that release again, and a rolled-back edit has no effect until you edit the spec again.
///
/// During a trial, the files from before the update are restored, as in an automatic rollback. Once the update has
/// passed its trial, the old code continues with the current files.
///
/// The command does not modify the spec. Use `retry` to apply the change again.
///
/// The command needs permission to patch pods.
#[derive(clap::Args)]
#[command(after_help = "Examples:
  # Roll back the last change
  kubectl mycelium undo val-1

  # Roll back an update that has passed its trial, and restore the files from before it
  kubectl mycelium undo val-1 --restore-files")]
pub(crate) struct Args {
    /// Validator or miner, as NAME, validator/NAME or miner/NAME.
    name: String,
    /// Restore the files saved before the change even after its trial, however old they are. The current files are
    /// moved aside.
    #[arg(long)]
    restore_files: bool,
    /// Reinstall from scratch, for example after a malicious git commit. Only state.path stays in place. All other
    /// files are moved aside, not deleted.
    #[arg(long)]
    clean: bool,
    #[command(flatten)]
    wait: Wait,
}

pub(super) fn run(kubectl: &Kubectl, args: &Args) -> Result<()> {
    let target = Target::find_managed(kubectl, &args.name)?;
    files::check_clean(&target, args.clean)?;
    let (now, time_if) = (Timestamp::now(), |is_set: bool| is_set.then(Timestamp::now));
    let request = json!({ UNDO: now, UNDO_REFUSED: null, RESTORE_FILES: time_if(args.restore_files), CLEAN: time_if(args.clean) });
    target.annotate_pod(&request)?;
    if !args.wait.is_on {
        return target.say("rollback requested");
    }
    target.until(&args.wait.timeout, |now| {
        let Some(pod) = now.pod.as_ref().filter(|pod| !target.is_other(pod)) else { return Ok(Progress::Done(())) };
        match annotation(pod, UNDO_REFUSED) {
            Some(refusal) => bail!("nothing has changed: {refusal}"),
            None if pod.metadata.deletion_timestamp.is_some() => Ok(Progress::Done(())),
            None => Ok(now.explain(UP_TO_DATE)),
        }
    })?;
    // Compare fingerprints, because a pod that is evicted before the operator sees the request is recreated unchanged.
    let before = fingerprint(target.pod()?);
    let pod = target.until_ready(&args.wait.timeout, UP_TO_DATE, |_, pod| {
        Ok(fingerprint(pod) != before || (args.clean && target.is_other(pod)))
    })?;
    target.say(&format!("rolled back to its last working pod, with {}", images(&pod)))?;
    files::report(&target, &pod, args.clean || args.restore_files)?;
    let was_proven = target.workload.status.phase == Some(Phase::Working);
    if was_proven && !args.restore_files && !args.clean && files::result(&pod).is_some() {
        let name = target.workload.reference();
        output::note(&format!(
            "If the old code cannot read the newer files, restore those from before the update: kubectl mycelium restore state {name} --from copy"
        ));
    }
    Ok(())
}
