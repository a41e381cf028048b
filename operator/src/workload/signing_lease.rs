//! Decides which signing Lease a workload's pod uses. Pure.
//!
//! A hotkey has one Lease per subnet. The running pod names its Lease in an annotation, and the Role grants access to
//! that Lease. The Lease name is not part of the pod's revision.
//!
//! # Upgrade
//! Earlier releases used one *shared Lease* for a hotkey on all subnets. A *shared reservation*, which has no netuid,
//! named the workload that could hold it. Sidecars from those releases stop when another process uses their account.
//! The operator never creates a shared reservation, but while one exists, only its holder may sign:
//!
//! 1. The holder's pod is annotated with the shared Lease, and keeps it for as long as it runs.
//! 2. The holder releases the shared reservation once its sidecar has been upgraded. This triggers a reconcile of the
//!    other workloads with the same hotkey.
//! 3. Their pods lack the annotation, so they are replaced. Every later pod uses the Lease of its subnet.

use crds::v1alpha1::{Network, ReservationHolder, WalletMode};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::json;
use sidecar_util::{Hotkey, NetUid};

use crate::model::genesis::genesis;
use crate::model::labels;
use crate::model::revision::Revision;
use crate::model::workload::Workload;
use crate::resources::lease::{self, LeaseAccess};
use crate::resources::pod::DefaultImage;
use crate::resources::sidecar::sidecar_image;
use crate::resources::{reservation, wallet};
use crate::workload::observe::{Observed, Reservation};
use crate::workload::step::Step;

/// The Leases that a workload's pods can use.
pub(super) struct SigningLeases<'a> {
    workload: &'a Workload,
    observed: &'a Observed,
    network: &'a Network,
    /// Name of the hotkey's Lease on this subnet.
    of_subnet: String,
    /// Name of the Lease that earlier releases used for the hotkey on all subnets.
    pub(super) shared: String,
    /// Name of the reservation that says which workload may hold the `shared` Lease.
    pub(super) shared_reservation: String,
}

impl<'a> SigningLeases<'a> {
    /// Returns the workload's Leases, or `None` while the hotkey or the chain is unknown.
    pub(super) fn of(workload: &'a Workload, observed: &'a Observed) -> Option<Self> {
        let network = observed.network.as_deref()?;
        let genesis = genesis(network)?;
        let hotkey: Hotkey = match observed.hotkey.as_ref()? {
            Ok(hotkey) => *hotkey,
            // The Secret is unreadable, so use the hotkey in the status.
            Err(_) => workload.recorded_hotkey()?,
        };
        Some(Self {
            workload,
            observed,
            network,
            of_subnet: lease::name(genesis, Some(NetUid(network.spec.netuid)), &hotkey),
            shared: lease::name(genesis, None, &hotkey),
            shared_reservation: reservation::name(genesis, None, &hotkey),
        })
    }

    /// Returns the Lease that the next pod will use.
    pub(super) fn next(&self) -> LeaseAccess<'_> {
        match self.observed.shared_reservation {
            Reservation::Held => LeaseAccess { name: &self.shared, may_hold: true },
            Reservation::Taken(_) | Reservation::Unknown => LeaseAccess { name: &self.shared, may_hold: false },
            Reservation::Free | Reservation::Abandoned { .. } => LeaseAccess { name: &self.of_subnet, may_hold: true },
        }
    }

    /// Returns the Lease that the Role must grant access to, or `None` if the Role must stay unchanged until the
    /// running pod is gone.
    pub(super) fn current(&self) -> Option<LeaseAccess<'_>> {
        if self.observed.pod.is_none() {
            return Some(self.next());
        }
        if self.observed.old_hotkey.is_some() {
            return None;
        }
        if let Some(name) = self.annotated() {
            return Some(LeaseAccess { name, may_hold: true });
        }
        if self.observed.shared_reservation == Reservation::Held {
            return Some(LeaseAccess { name: &self.shared, may_hold: true });
        }
        None
    }

    /// Returns the Lease that the running pod's annotation names, if it is one of this hotkey's Leases. Without this
    /// check, anyone who can edit the pod could gain access to an arbitrary Lease.
    fn annotated(&self) -> Option<&str> {
        let name = self.observed.pod.as_ref()?.annotations().get(labels::LEASE)?;
        let is_own = *name == self.of_subnet || *name == self.shared;
        if is_own { Some(name.as_str()) } else { None }
    }

    /// Returns whether the running pod has no Lease, but a new pod would get one. A pod with a mounted wallet does not
    /// need a Lease.
    pub(super) fn needs_new_pod(&self) -> bool {
        let needs_lease = self.observed.pod.as_ref().and_then(wallet::mode_of) != Some(WalletMode::Mounted);
        needs_lease && self.observed.old_hotkey.is_none() && self.current().is_none() && self.next().may_hold
    }

    /// Returns the workload whose sidecar must be upgraded before this workload can sign.
    pub(super) fn waits_for(&self) -> Option<&ReservationHolder> {
        let Reservation::Taken(holder) = &self.observed.shared_reservation else { return None };
        if self.observed.old_hotkey.is_some() || self.annotated().is_some() {
            return None;
        }
        Some(holder)
    }

    /// Returns the next step towards releasing the reservation that an earlier release made for the hotkey on all
    /// subnets, if this workload holds that reservation.
    pub(super) fn upgrade_step(&self, default_image: &DefaultImage) -> Option<Step> {
        if self.observed.shared_reservation != Reservation::Held || self.observed.old_hotkey.is_some() {
            return None;
        }
        if self.observed.pod.is_some() && self.annotated().is_none() {
            return Some(Step::PatchPod(json!({ "metadata": { "annotations": { labels::LEASE: self.shared } } })));
        }
        if !self.is_upgraded(default_image) {
            return None;
        }
        Some(Step::Release { name: self.shared_reservation.clone(), uid: None })
    }

    /// Returns whether the running pod, the next pod and the rollback target all use this release's sidecar. Only the
    /// default image is known to be from this release.
    ///
    /// The rollback target of a suspended workload is ignored. Such a workload cannot run a new pod that would become
    /// the next rollback target, and must not block the others.
    fn is_upgraded(&self, default_image: &DefaultImage) -> bool {
        let has_default_sidecar = |pod: &Pod| Revision::of(pod).shared.sidecar == default_image.name;
        if sidecar_image(self.workload, self.network, default_image) != default_image.name {
            return false;
        }
        if let Some(running) = &self.observed.pod
            && !has_default_sidecar(running)
        {
            return false;
        }
        if self.workload.spec.suspend {
            return true;
        }
        self.observed.history.working.as_ref().is_none_or(|rollback| has_default_sidecar(&rollback.pod))
    }
}
