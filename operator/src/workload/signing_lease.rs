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
    of_subnet: String,
    pub(super) shared: String,
    pub(super) shared_reservation: String,
}

impl<'a> SigningLeases<'a> {
    /// Returns the workload's Leases, or `None` while the hotkey or the chain is unknown.
    pub(super) fn of(workload: &'a Workload, observed: &'a Observed) -> Option<Self> {
        let network = observed.network.as_deref()?;
        let genesis = genesis(network)?;
        let hotkey: Hotkey = observed.hotkey.as_ref()?.as_ref().ok().copied().or_else(|| workload.recorded_hotkey())?;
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
        let reserved = (self.observed.shared_reservation == Reservation::Held).then_some(self.shared.as_str());
        self.annotated().or(reserved).map(|name| LeaseAccess { name, may_hold: true })
    }

    /// Returns the Lease that the running pod's annotation names, if it is one of this hotkey's Leases. Otherwise,
    /// anyone who can edit the pod could gain access to an arbitrary Lease.
    fn annotated(&self) -> Option<&str> {
        let name = self.observed.pod.as_ref()?.annotations().get(labels::LEASE)?;
        [&self.of_subnet, &self.shared].contains(&name).then_some(name.as_str())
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
        (self.observed.old_hotkey.is_none() && self.annotated().is_none()).then_some(holder)
    }

    /// Returns the next step towards releasing the shared reservation, if this workload holds it.
    pub(super) fn upgrade_step(&self, default_image: &DefaultImage) -> Option<Step> {
        if self.observed.shared_reservation != Reservation::Held || self.observed.old_hotkey.is_some() {
            return None;
        }
        if self.observed.pod.is_some() && self.annotated().is_none() {
            return Some(Step::PatchPod(json!({ "metadata": { "annotations": { labels::LEASE: self.shared } } })));
        }
        self.is_upgraded(default_image).then(|| Step::Release { name: self.shared_reservation.clone(), uid: None })
    }

    /// Returns whether the running pod, the next pod and the rollback target all use this release's sidecar. Only the
    /// default image is known to be from this release.
    ///
    /// The rollback target of a suspended workload is ignored. Such a workload cannot prove a new pod, and must not
    /// block the others.
    fn is_upgraded(&self, default_image: &DefaultImage) -> bool {
        let rollback = self.observed.history.working.as_ref().filter(|_| !self.workload.spec.suspend);
        let mut pods = self.observed.pod.iter().chain(rollback.map(|record| &*record.pod));
        sidecar_image(self.workload, self.network, default_image) == default_image.name
            && pods.all(|pod| Revision::of(pod).shared.sidecar == default_image.name)
    }
}
