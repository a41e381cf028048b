//! Takes, changes and releases holds. [`crds::v1alpha1::hold`] describes them.
//!
//! A killed command cannot release its hold, so a later command takes the hold over by giving it a new ID. The earlier
//! command, if it is still alive, then fails at its next request.

use anyhow::{Result, anyhow, bail, ensure};
use crds::v1alpha1::hold::{Hold, HoldReason, Holds};
use jiff::Timestamp;
use sidecar_util::random;

use super::control::Control;
use super::wait::{Progress, Timeout};

/// How often to repeat a write that another client has overtaken. Each attempt reads the object again.
const ATTEMPTS_MAX: u32 = 20;

/// Repeats a read and a conditional write until `attempt` returns a value.
pub(super) fn until_written<T>(mut attempt: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    for _ in 0..ATTEMPTS_MAX {
        if let Some(result) = attempt()? {
            return Ok(result);
        }
    }
    bail!("something else keeps changing the same resource: try again")
}

/// Changes a workload's holds atomically. If `change` fails, nothing is stored.
pub(crate) fn update<T>(control: &impl Control, change: impl Fn(&mut Holds) -> Result<T>) -> Result<T> {
    until_written(|| {
        let mut record = control.read_holds()?;
        let before = record.holds.clone();
        let result = change(&mut record.holds)?;
        let is_done = record.holds == before || control.write_holds(&record)?;
        Ok(is_done.then_some(result))
    })
}

/// Returns a new hold for this process.
pub(crate) fn new(control: &impl Control, reason: HoldReason) -> Hold {
    Hold::new(reason, format!("{:016x}", random::value::<u64>()), control.owner(), Timestamp::now())
}

/// Returns the error for a command that this hold rules out.
pub(crate) fn refusal(name: &str, reason: HoldReason) -> anyhow::Error {
    anyhow!("{name} {}: {}", reason.describe(), reason.advice(name))
}

/// Returns whether a restore is writing the volumes, or has left them half-written.
pub(crate) fn is_half_restored(holds: &Holds) -> bool {
    holds.get(HoldReason::Restoring).is_some_and(|hold| !hold.has_data)
}

/// Fails if [`is_half_restored`].
pub(crate) fn refuse_half_restored(name: &str, holds: &Holds) -> Result<()> {
    if is_half_restored(holds) { Err(refusal(name, HoldReason::Restoring)) } else { Ok(()) }
}

/// A hold that this command has taken. Dropping it leaves the hold in place, as a crash would.
pub(crate) struct Taken {
    reason: HoldReason,
    pub(crate) id: String,
    /// Whether an earlier command had the hold.
    pub(crate) is_inherited: bool,
}

impl Taken {
    /// Takes a hold, or takes it over with its progress. `prepare` sees the other holds, and can refuse.
    pub(crate) fn take(
        control: &impl Control,
        reason: HoldReason,
        prepare: impl Fn(&Holds, &mut Hold) -> Result<()>,
    ) -> Result<Self> {
        let own = new(control, reason);
        let is_inherited = update(control, |holds| {
            let mut hold = own.clone();
            if let Some(earlier) = holds.get(reason) {
                hold = Hold { id: hold.id, owner: hold.owner, ..earlier.clone() };
            }
            prepare(holds, &mut hold)?;
            let is_inherited = holds.get(reason).is_some();
            holds.insert(hold);
            Ok(is_inherited)
        })?;
        Ok(Self { reason, id: own.id, is_inherited })
    }

    fn find<'a>(&self, name: &str, holds: &'a Holds) -> Result<&'a Hold> {
        let Some(hold) = holds.get(self.reason) else {
            bail!("the hold on {name} has expired, or another command has ended it: repeat the command");
        };
        ensure!(hold.id == self.id, "another command of {} has taken over {name}", hold.owner);
        Ok(hold)
    }

    /// Returns the workload's current holds. Fails if this one was lost.
    pub(crate) fn verify(&self, control: &impl Control) -> Result<Holds> {
        let holds = control.read_holds()?.holds;
        self.find(&control.name(), &holds)?;
        Ok(holds)
    }

    /// Changes the hold. Fails if it was lost.
    pub(crate) fn change(&self, control: &impl Control, change: impl Fn(&mut Hold)) -> Result<()> {
        update(control, |holds| {
            let mut hold = self.find(&control.name(), holds)?.clone();
            change(&mut hold);
            holds.insert(hold);
            Ok(())
        })
    }

    /// Removes the hold, and applies `also` in the same write. Fails if the hold was lost.
    pub(crate) fn release(&self, control: &impl Control, also: impl Fn(&mut Holds)) -> Result<()> {
        update(control, |holds| {
            self.find(&control.name(), holds)?;
            holds.remove(self.reason);
            also(holds);
            Ok(())
        })
    }

    /// Waits until the subnet's code has stopped, and the operator knows that it must not start it again.
    pub(crate) fn until_in_force(&self, control: &impl Control, timeout: &Timeout) -> Result<()> {
        control.wait(timeout, || {
            let seen = match control.observe() {
                Ok(Some(seen)) => seen,
                Ok(None) => return Ok(Progress::Done(())),
                Err(error) => return Ok(Progress::Pending(format!("{error:#}"))),
            };
            // A wait for data is only ever taken over, so the operator already knows it.
            let acknowledged = seen.hold(self.reason);
            let is_known =
                acknowledged.is_some_and(|hold| hold.id == self.id || hold.reason == HoldReason::WaitingForData);
            if is_known && !seen.may_run {
                return Ok(Progress::Done(()));
            }
            self.verify(control)?;
            Ok(Progress::Pending(
                if is_known { "the pod is stopping" } else { "the operator has not acted yet" }.into(),
            ))
        })
    }
}
