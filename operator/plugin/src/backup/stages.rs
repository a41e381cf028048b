//! The holds through which `restore all` takes a workload once its volumes are written.
//!
//! ```text
//! Restoring, with its data ─┬─> RestoringStore ─┬─> none
//! RestoreUnconfirmed ───────┴───────────────────┘
//! ```

use anyhow::Result;
use crds::v1alpha1::hold::{HoldReason, Holds};

use crate::cluster::control::Control;
use crate::cluster::hold;
use crate::cluster::suspension::{self, Suspension};

const STAGES: [HoldReason; 3] = [HoldReason::Restoring, HoldReason::RestoreUnconfirmed, HoldReason::RestoringStore];

/// Returns whether a restore has yet to release the workload.
pub(crate) fn is_pending(holds: &Holds, suspension: Option<Suspension>) -> bool {
    suspension == Some(Suspension::Restore) || STAGES.into_iter().any(|reason| holds.get(reason).is_some())
}

/// Lets the workload's sidecar start, but not the subnet's code.
pub(crate) fn start_sidecar(control: &impl Control, is_old_server_off: bool) -> Result<()> {
    let next = hold::new(control, HoldReason::RestoringStore);
    hold::update(control, |holds| {
        leave_stage(control, holds, is_old_server_off)?;
        holds.insert(next.clone());
        Ok(())
    })?;
    suspension::resume(control, Suspension::Restore)
}

/// Lets the workload run, unless the user has stopped it.
pub(crate) fn release(control: &impl Control, is_old_server_off: bool) -> Result<()> {
    hold::update(control, |holds| leave_stage(control, holds, is_old_server_off))?;
    suspension::resume(control, Suspension::Restore)
}

fn leave_stage(control: &impl Control, holds: &mut Holds, is_old_server_off: bool) -> Result<()> {
    hold::refuse_half_restored(&control.name(), holds)?;
    // Another restore may have brought the data of another server since this one was planned.
    if !is_old_server_off && holds.get(HoldReason::RestoreUnconfirmed).is_some() {
        return Err(hold::refusal(&control.name(), HoldReason::RestoreUnconfirmed));
    }
    for reason in STAGES {
        holds.remove(reason);
    }
    Ok(())
}
