//! Holds back a change from a registered hotkey to one that is not registered yet, so that users can edit the spec
//! first and swap the hotkeys on the chain afterwards.

use crds::v1alpha1::Network;
use crds::v1alpha1::conditions::{UP_TO_DATE, reason};
use k8s_openapi::api::core::v1::Pod;
use sidecar_util::{Hotkey, Metagraph};

use super::{key_files, lifecycle, reservations, volumes};
use crate::context::Context;
use crate::error::Error;
use crate::model::workload::Workload;

/// A hotkey change that waits for the new hotkey's registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HotkeyChange {
    pub(crate) old: Hotkey,
    pub(crate) new: Hotkey,
    /// Whether a new pod could still start with the old hotkey. It cannot once its Secret is overwritten or deleted.
    pub(crate) can_restart: bool,
}

/// Returns the change to the hotkey `new`, if it has to wait.
///
/// 1. Only wait if the workload has reserved another hotkey, is not suspended, and has not begun the change.
/// 2. Only wait while the old hotkey is registered and the new one is not.
/// 3. Only wait while a pod has the old hotkey, or can be recreated with it.
pub(super) async fn waiting(
    ctx: &Context,
    workload: &Workload,
    network: &Network,
    new: Hotkey,
    pod: Option<&Pod>,
) -> Result<Option<HotkeyChange>, Error> {
    let Some(old) = workload.recorded_hotkey().filter(|old| *old != new) else { return Ok(None) };
    let has_reserved = |hotkey| reservations::as_owner(ctx, workload, network, &hotkey).is_some();
    if workload.spec.suspend || !has_reserved(old) || has_reserved(new) {
        return Ok(None);
    }
    if !is_only_old_registered(workload, ctx.chains.state(network).metagraph.as_deref(), old, new) {
        return Ok(None);
    }
    // A sidecar that restarts after its Secret was overwritten has lost the old hotkey.
    if pod.is_some() && ctx.sidecars.last_poll(&workload.key).body().is_some_and(|sidecar| sidecar.hotkey != old) {
        return Ok(None);
    }

    let (claim_name, _) = volumes::claim_of(ctx, workload, &old);
    let can_restart = match lifecycle::history(ctx, workload, &claim_name).await?.history.working {
        Some(working) => key_files::would_load(ctx, workload, &working.pod, old).await?,
        None => false,
    };
    if pod.is_none() && !can_restart {
        return Ok(None);
    }
    Ok(Some(HotkeyChange { old, new, can_restart }))
}

/// Without a metagraph, the status decides, so that neither a chain outage nor a restart of the operator ends the wait.
fn is_only_old_registered(workload: &Workload, metagraph: Option<&Metagraph>, old: Hotkey, new: Hotkey) -> bool {
    if let Some(metagraph) = metagraph {
        return metagraph.by_hotkey(&old).is_some() && metagraph.by_hotkey(&new).is_none();
    }
    let up_to_date = workload.status.condition(UP_TO_DATE);
    let was_waiting = up_to_date.is_some_and(|condition| condition.reason == reason::AWAITING_REGISTRATION);
    was_waiting || workload.status.neuron.is_some()
}

impl HotkeyChange {
    /// Returns the message of the `UpToDate` condition.
    pub(crate) fn explain(&self) -> String {
        let Self { old, new, can_restart } = self;
        let limit = if *can_restart { "" } else { ", but only until it restarts" };
        format!(
            "the new hotkey {new} is not registered on the subnet, so the pod keeps running with {old}{limit}. \
             Other edits and updates wait too: swap the hotkeys on the chain, or register the new one. \
             To switch anyway, run `kubectl mycelium stop`, and then `start`"
        )
    }
}
