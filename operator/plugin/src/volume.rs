//! The one sequence in which commands reach a workload's volumes: hold, temporary pod, stream, release.
//!
//! | Function | Hold | Used by |
//! |---|---|---|
//! | [`read`] | None | `backup`, `history`, `adopt --back` |
//! | [`read_stopped`] | `BackingUp` | `backup all --stop` |
//! | [`edit`] | `ShellOpen` | `shell` |
//! | [`replace`] | `Restoring` | `restore` |
//! | [`Arrival`] | `WaitingForData` | `prepare`, `copy`, `adopt` |
//!
//! Two rules keep concurrent commands apart. Every command starts its temporary pod before it last looks at the holds,
//! and a command that writes deletes all other temporary pods after it has taken its hold. So the other command either
//! sees the hold, or loses its pod. [`read_stopped`] and [`replace`] take a pod that already runs, which also shortens
//! the downtime.

pub(crate) mod manifest;
pub(crate) mod pod;
pub(crate) mod shell;
pub(crate) mod transfer;

use anyhow::{Context as _, Result, ensure};
use crds::v1alpha1::hold::{Hold, HoldReason, Holds};

use self::pod::VolumePod;
use crate::cluster::control::{Control, Pods};
use crate::cluster::hold::{self, Taken};
use crate::cluster::sidecar::Unchanged;
use crate::cluster::wait::Timeout;

/// Reads the volumes without stopping the workload. The temporary pod must already run.
pub(crate) fn read<T>(control: &impl Control, stream: impl FnOnce() -> Result<T>) -> Result<T> {
    hold::refuse_half_restored(&control.name(), &control.read_holds()?.holds)?;
    stream()
}

/// Reads the volumes through `pod` while the workload is stopped. Fails if the hold was lost in the meantime, because
/// the workload may then have changed its files.
pub(crate) fn read_stopped<C: Control, T>(
    control: &C,
    pod: &str,
    timeout: &Timeout,
    stream: impl FnOnce() -> Result<T>,
) -> Result<T> {
    let taken =
        Taken::take(control, HoldReason::BackingUp, |holds, _| hold::refuse_half_restored(&control.name(), holds))?;
    renew_then_release(control, &taken, || {
        let copied = taken.until_in_force(control, timeout).and_then(|()| stream());
        (copied, control.remove_pods(Pods::Only(pod)))
    })
}

/// Renews an expiring hold while `work` runs. `work` returns its result, and whether it removed its temporary pod.
fn renew_then_release<C: Control, T>(
    control: &C,
    taken: &Taken,
    work: impl FnOnce() -> (Result<T>, Result<()>),
) -> Result<T> {
    // A failed renewal is harmless unless the hold expires, which the release then reports.
    let renew = |control: &C| drop(taken.change(control, |hold| hold.renewals += 1));
    let (result, removed) = control.renewing(renew, work);
    // If the pod is still there, the hold expires, and the operator deletes the pod.
    removed?;
    taken.release(control, |_| ())?;
    result
}

/// Lets the user change the files of a stopped workload. `start` gets the hold's ID, and starts the temporary pod.
///
/// Unlike a restore, this ends no other command. A backup reads the files as it does beside a running workload.
pub(crate) fn edit<C: Control, P, T>(
    control: &C,
    timeout: &Timeout,
    start: impl FnOnce(&str) -> Result<(VolumePod, P)>,
    work: impl FnOnce(&(VolumePod, P)) -> Result<T>,
) -> Result<T> {
    let refuse = |holds: &Holds, reasons: &[HoldReason]| match reasons.iter().find(|one| holds.get(**one).is_some()) {
        Some(reason) => Err(hold::refusal(&control.name(), *reason)),
        None => Ok(()),
    };
    let taken = Taken::take(control, HoldReason::ShellOpen, |holds, _| {
        refuse(holds, &[HoldReason::ShellOpen, HoldReason::Restoring, HoldReason::WaitingForData])
    })?;
    renew_then_release(control, &taken, || {
        let started = match taken.until_in_force(control, timeout).and_then(|()| start(&taken.id)) {
            Ok(started) => started,
            Err(error) => return (Err(error), Ok(())),
        };
        let checked = taken.verify(control).and_then(|holds| refuse(&holds, &[HoldReason::Restoring]));
        (checked.and_then(|()| work(&started)), control.remove_pods(Pods::Only(&started.0.name)))
    })
}

/// What a workload waits for once [`replace`] has written its volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Afterwards {
    Nothing,
    /// The remaining steps of `restore all`.
    OtherSteps,
    /// The user's confirmation that the old server is off.
    Confirmation,
}

/// Replaces the workload's files through `pod`. If `stream` fails, the workload stays held, unless the error is
/// [`Unchanged`].
pub(crate) fn replace(
    control: &impl Control,
    pod: &str,
    timeout: &Timeout,
    afterwards: Afterwards,
    stream: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let name = control.name();
    let taken = take_for_restore(control, |_, hold| {
        let is_restore_all = afterwards != Afterwards::Nothing;
        ensure!(
            is_restore_all || !hold.is_restore_all,
            "`restore all` has not finished with {name}, whose volumes may not match each other: repeat that command"
        );
        hold.is_restore_all = is_restore_all;
        hold.has_data = false;
        Ok(())
    })?;
    let stopped = control
        .remove_pods(Pods::Except(pod))
        .and_then(|()| taken.until_in_force(control, timeout))
        .and_then(|()| taken.verify(control));
    let has_begun = stopped.is_ok();
    if let Err(error) = stopped.and_then(|_| stream()) {
        // An earlier restore may have left the files half-written.
        let is_intact = !taken.is_inherited && (!has_begun || error.is::<Unchanged>());
        if is_intact && taken.release(control, |_| ()).is_ok() {
            return Err(error);
        }
        if control.read_holds().is_ok_and(|record| record.holds.get(HoldReason::Restoring).is_none()) {
            return Err(error.context(format!("another command has ended the restore of {name}")));
        }
        return Err(error.context(format!("{name} stays stopped until you repeat the restore")));
    }

    let unconfirmed = hold::new(control, HoldReason::RestoreUnconfirmed);
    let finish = || {
        control.remove_pods(Pods::Only(pod))?;
        match afterwards {
            Afterwards::Nothing => taken.release(control, end_wait_if_complete),
            Afterwards::OtherSteps => {
                hold::update(control, |holds| {
                    end_wait(holds);
                    Ok(())
                })?;
                taken.change(control, |hold| hold.has_data = true)
            }
            Afterwards::Confirmation => taken.release(control, |holds| {
                end_wait(holds);
                holds.insert(unconfirmed.clone());
            }),
        }
    };
    finish()
        .with_context(|| format!("the files are restored, but {name} may stay stopped until you repeat the restore"))
}

/// Holds a workload for the remaining steps of `restore all`, without changing its files.
pub(crate) fn hold_without_writing(control: &impl Control) -> Result<()> {
    take_for_restore(control, |holds, hold| {
        hold.is_restore_all = true;
        hold.has_data = true;
        hold::refuse_half_restored(&control.name(), holds)
    })?;
    Ok(())
}

fn take_for_restore(control: &impl Control, prepare: impl Fn(&Holds, &mut Hold) -> Result<()>) -> Result<Taken> {
    let (name, seen) = (control.name(), control.observe()?.unwrap_or_default());
    Taken::take(control, HoldReason::Restoring, |holds, hold| {
        ensure!(!seen.awaits_migration(holds), "{name} is being migrated: let `kubectl mycelium adopt` finish first");
        prepare(holds, hold)
    })
}

/// Records that the data of an imported workload has arrived.
fn end_wait(holds: &mut Holds) {
    holds.remove(HoldReason::WaitingForData);
    holds.has_arrived = true;
}

/// Like [`end_wait`], unless a copy to one of the workload's other volumes is incomplete.
fn end_wait_if_complete(holds: &mut Holds) {
    if holds.get(HoldReason::WaitingForData).is_none_or(|hold| hold.unfinished.is_empty()) {
        end_wait(holds);
    }
}

/// Adds files to the volumes of a workload that is waiting for its data.
pub(crate) struct Arrival<'a, C> {
    control: &'a C,
    taken: Taken,
    destination: Option<&'a str>,
}

impl<'a, C: Control> Arrival<'a, C> {
    /// Takes the workload's hold over, and marks the copy to `destination` as incomplete. `start` then refuses to run,
    /// even if a script ignores a failed copy.
    pub(crate) fn begin(control: &'a C, destination: Option<&'a str>) -> Result<Self> {
        let (name, seen) = (control.name(), control.observe()?.unwrap_or_default());
        let taken = Taken::take(control, HoldReason::WaitingForData, |holds, hold| {
            ensure!(
                seen.is_waiting(holds),
                "{name} is not waiting for its data: this command works between `import` and `start`. \
                 Once it has started, use `restore state` or `kubectl cp`"
            );
            hold.unfinished.extend(destination.map(String::from));
            hold::refuse_half_restored(&name, holds)
        })?;
        Ok(Self { control, taken, destination })
    }

    /// Starts a temporary pod with `start`, as the only one of this workload, and passes it to `stream`.
    pub(crate) fn write<P, T>(
        &self,
        timeout: &Timeout,
        start: impl FnOnce() -> Result<P>,
        stream: impl FnOnce(&P) -> Result<T>,
    ) -> Result<T> {
        self.control.remove_pods(Pods::All)?;
        self.taken.until_in_force(self.control, timeout)?;
        let pod = start()?;
        let holds = self.taken.verify(self.control)?;
        hold::refuse_half_restored(&self.control.name(), &holds)?;
        stream(&pod)
    }

    /// Marks the copy as no longer incomplete. `has_data` is false if it was given up before it wrote anything.
    pub(crate) fn finish(self, has_data: bool) -> Result<()> {
        self.taken.change(self.control, |hold| {
            hold.unfinished.retain(|path| Some(path.as_str()) != self.destination);
            hold.has_data |= has_data;
        })
    }
}
