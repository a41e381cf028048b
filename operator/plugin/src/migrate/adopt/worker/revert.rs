//! Keeps the pod stopped while the old validator runs, and tells when it has stopped.

use anyhow::Result;
use crds::v1alpha1::hold::{HoldReason, Holds};

use crate::cluster::control::{Control, Seen};
use crate::cluster::hold;
use crate::cluster::suspension::{self, Suspension};
use crate::migrate::adopt::decide::PodState;

/// Holds and suspends the workload. A deleted workload is held too, in case it is applied again.
pub(super) fn hold(control: &impl Control) -> Result<()> {
    let reverted = hold::new(control, HoldReason::MigrationReverted);
    hold::update(control, |holds| {
        if holds.get(reverted.reason).is_none() {
            holds.insert(reverted.clone());
        }
        Ok(())
    })?;
    if control.observe()?.is_some() {
        suspension::suspend_for_revert(control)?;
    }
    Ok(())
}

/// Lets the workload run again after a failed revert, unless the user has stopped it.
pub(super) fn release(control: &impl Control) -> Result<()> {
    suspension::resume(control, Suspension::RevertedMigration)?;
    hold::update(control, |holds| {
        holds.remove(HoldReason::MigrationReverted);
        Ok(())
    })
}

/// Returns the state of a workload that a revert or the user has stopped or deleted, and otherwise `None`.
///
/// `is_operator_down` says that there has been no pod for so long that a running operator would have created one.
pub(super) fn state(seen: Option<&Seen>, holds: &Holds, is_operator_down: bool) -> Option<PodState> {
    // The finalizer deletes the pod before the workload.
    let Some(seen) = seen else { return Some(PodState::Stopped) };
    let is_suspended = seen.suspension.is_some();
    let Some(hold) = holds.get(HoldReason::MigrationReverted) else {
        return is_suspended.then_some(PodState::StoppedByUser);
    };
    // Until the operator has seen the hold or the suspension, it may still create a pod.
    let is_acknowledged = seen.hold(hold.reason).is_some_and(|known| known.id == hold.id);
    let is_known = is_acknowledged || (is_suspended && (seen.is_current || is_operator_down));
    Some(if is_known && !seen.may_run { PodState::Stopped } else { PodState::Stopping })
}
