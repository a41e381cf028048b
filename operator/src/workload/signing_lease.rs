//! Decides which signing Lease a workload's pod uses. Pure.
//!
//! A hotkey has one Lease per subnet. The running pod names its Lease in an annotation, and the Role grants access to
//! that Lease. The Lease name is not part of the pod's revision.

use crds::v1alpha1::WalletMode;
use kube::ResourceExt as _;
use sidecar_util::{Hotkey, NetUid};

use crate::model::genesis::genesis;
use crate::model::labels;
use crate::model::workload::Workload;
use crate::resources::{lease, wallet};
use crate::workload::observe::Observed;

/// The Lease of a workload's hotkey on its subnet.
pub(super) struct SigningLease<'a> {
    observed: &'a Observed,
    /// Name of the Lease that the next pod will use.
    pub(super) name: String,
    /// Identifies the chain and the hotkey, on any subnet.
    pub(super) hotkey_id: String,
}

impl<'a> SigningLease<'a> {
    /// Returns the workload's Lease, or `None` while the hotkey or the chain is unknown.
    pub(super) fn of(workload: &Workload, observed: &'a Observed) -> Option<Self> {
        let network = observed.network.as_deref()?;
        let genesis = genesis(network)?;
        let hotkey: Hotkey = match observed.hotkey.as_ref()? {
            Ok(hotkey) => *hotkey,
            // The Secret is unreadable, so use the hotkey in the status.
            Err(_) => workload.recorded_hotkey()?,
        };
        Some(Self {
            observed,
            name: lease::name(genesis, Some(NetUid(network.spec.netuid)), &hotkey),
            hotkey_id: lease::name(genesis, None, &hotkey),
        })
    }

    /// Returns whether the Role may grant access to this Lease. If the running pod uses another one, the Role must stay
    /// unchanged until that pod is gone. The pod's annotation never selects the Lease, because anyone who can edit the
    /// pod could then gain access to an arbitrary Lease.
    pub(super) fn is_in_use(&self) -> bool {
        let Some(pod) = &self.observed.pod else { return true };
        self.observed.old_hotkey.is_none() && pod.annotations().get(labels::LEASE) == Some(&self.name)
    }

    /// Returns whether the running pod does not use this Lease, but a new pod would. A pod with a mounted wallet does
    /// not need a Lease.
    pub(super) fn needs_new_pod(&self) -> bool {
        let needs_lease = self.observed.pod.as_ref().and_then(wallet::mode_of) != Some(WalletMode::Mounted);
        needs_lease && self.observed.old_hotkey.is_none() && !self.is_in_use()
    }
}
