//! Decides whether `start` may let a workload run, and ends what keeps it stopped.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use crds::v1alpha1::hold::{Hold, HoldReason};

use super::control::{Control, Pods};
use super::hold::{self, Taken};
use super::suspension::{self, Suspension};

/// The holds that `start` only ends with `--force`. Those of backups and shells end by themselves.
const FORCED: [HoldReason; 4] =
    [HoldReason::Restoring, HoldReason::MigrationReverted, HoldReason::RestoreUnconfirmed, HoldReason::RestoringStore];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Started {
    /// Nothing had stopped it.
    Already,
    Now,
    /// It is no longer suspended, but the checks before its first start need another command.
    AwaitsData,
}

/// Lets the workload run. `check_ports` runs before a first start, and `settle_files` before the hold of an unfinished
/// restore is ended. Returns the risks that `force` has overruled.
pub(crate) fn start(
    control: &impl Control,
    force: bool,
    check_ports: impl FnOnce() -> Result<()>,
    settle_files: impl Fn() -> Result<()>,
) -> Result<(Started, Vec<String>)> {
    let name = control.name();
    let seen = control.observe()?.with_context(|| format!("{name} was deleted"))?;
    let holds = control.read_holds()?.holds;
    let forced: Vec<_> = FORCED.into_iter().filter(|reason| holds.get(*reason).is_some()).collect();

    let mut risks: Vec<_> = forced.iter().map(|reason| hold::refusal(&name, *reason).to_string()).collect();
    if risks.is_empty() && seen.suspension.is_some_and(|suspension| suspension != Suspension::Stop) {
        risks.push(format!(
            "{name} was not suspended by `stop`, so another copy may be running with the same hotkey: \
             find out why spec.suspend is set"
        ));
    }
    if let Some(risk) = risks.first() {
        ensure!(force, "{risk}, or pass --force to start it anyway");
    }

    if let Some(reason) = seen.suspension {
        suspension::resume(control, reason)?;
    }
    for reason in &forced {
        let taken = Taken::take(control, *reason, |_, _| Ok(()))?;
        if *reason == HoldReason::Restoring {
            control.remove_pods(Pods::All)?;
            settle_files()?;
        }
        taken.release(control, |_| ())?;
    }

    let was_stopped = seen.suspension.is_some() || !forced.is_empty();
    let started = match (seen.is_waiting(&holds), was_stopped) {
        (false, false) => Started::Already,
        (false, true) => Started::Now,
        (true, true) => Started::AwaitsData,
        (true, false) => {
            let or_force = |refusal| anyhow!("{refusal:#}, or pass --force");
            if !force {
                ensure!(
                    !seen.awaits_migration(&holds),
                    "{name} is being migrated, so the old process may be running: \
                     repeat `kubectl mycelium adopt`, or pass --force"
                );
                check_ports().map_err(or_force)?;
            }
            admit(control, |hold| if force { Ok(()) } else { check_copies(hold, true).map_err(or_force) })?;
            Started::Now
        }
    };
    Ok((started, risks))
}

/// Fails if the data of a waiting workload is incomplete.
pub(crate) fn check_copies(hold: &Hold, needs_data: bool) -> Result<()> {
    if let Some(path) = hold.unfinished.first() {
        bail!("the copy to `{path}` is incomplete: repeat it");
    }
    ensure!(hold.has_data || !needs_data, "no data was copied: run `kubectl mycelium copy`");
    Ok(())
}

/// Ends a workload's wait for its data, if `check` accepts what has arrived.
pub(crate) fn admit(control: &impl Control, check: impl Fn(&Hold) -> Result<()>) -> Result<()> {
    let taken = Taken::take(control, HoldReason::WaitingForData, |holds, hold| {
        let has_started = holds.has_arrived && holds.get(HoldReason::WaitingForData).is_none();
        ensure!(!has_started, "another command has just started {}", control.name());
        hold::refuse_half_restored(&control.name(), holds)?;
        check(hold)
    })?;
    // A killed `prepare` may still be installing.
    control.remove_pods(Pods::All)?;
    taken.release(control, |holds| holds.has_arrived = true)
}
