//! Determines why a workload's spec cannot be applied. Pure.

use crds::v1alpha1::ReservationHolder;
use crds::v1alpha1::conditions::reason;

use crate::model::workload::Workload;
use crate::workload::observe::{HotkeyChange, Observed, Reservation};
use crate::workload::spec_check::spec_problem;

/// The reason why a workload does not get a pod, or why its existing pod is left unchanged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BlockedReason {
    /// The spec, or an object that it refers to, must be corrected.
    Invalid { reason: &'static str, message: String },
    /// The chain has not been identified yet, so the hotkey cannot be reserved.
    WaitingForChain,
    /// Another workload has reserved the hotkey.
    Taken(ReservationHolder),
    /// The spec has a new hotkey that is not registered, while the old one is.
    Unregistered(HotkeyChange),
    /// `spec.suspend` is set, or a hold allows no pod.
    Suspended,
    /// The record of the holds cannot be read. The value is the message.
    HoldsUnreadable(String),
    /// `spec.paused` is set.
    Paused,
}

/// Returns why the workload is blocked, if it is. Of several reasons, it returns the one to fix first.
pub(crate) fn blocked_reason(workload: &Workload, observed: &Observed) -> Option<BlockedReason> {
    let Some(network) = observed.network.as_deref() else {
        let name = &workload.spec.network;
        if let Some(problem) = &observed.network_problem {
            let message = format!("networkRef.name: Network `{name}` cannot be read: {problem}: correct the Network");
            return Some(BlockedReason::Invalid { reason: reason::NETWORK_UNREADABLE, message });
        }
        let message =
            format!("networkRef.name: Network `{name}` does not exist: create the Network, or name an existing one");
        return Some(BlockedReason::Invalid { reason: reason::NETWORK_NOT_FOUND, message });
    };
    if let Some(message) = spec_problem(workload, network) {
        return Some(BlockedReason::Invalid { reason: reason::INVALID_FIELD, message });
    }
    if let Some(Err(problem)) = &observed.hotkey {
        let (reason, message) = problem.explain(&workload.key.namespace);
        return Some(BlockedReason::Invalid { reason, message });
    }
    if let Some(message) = &observed.holds.unreadable
        && !workload.spec.paused
        && !workload.spec.suspend
    {
        return Some(BlockedReason::HoldsUnreadable(message.clone()));
    }
    match &observed.reservation {
        Reservation::Unknown => Some(BlockedReason::WaitingForChain),
        _ if workload.spec.paused => Some(BlockedReason::Paused),
        // Checked before `Taken`, so that two workloads can swap hotkeys: a suspended workload releases its old one.
        _ if is_stopped(workload, observed) => Some(BlockedReason::Suspended),
        Reservation::Taken(holder) => Some(BlockedReason::Taken(holder.clone())),
        Reservation::Free | Reservation::Abandoned { .. } | Reservation::Held => {
            observed.hotkey_change.map(BlockedReason::Unregistered)
        }
    }
}

/// Returns whether the workload must have no pod, because it is suspended or held.
pub(crate) fn is_stopped(workload: &Workload, observed: &Observed) -> bool {
    workload.spec.suspend || observed.holds.forbid_pod()
}
