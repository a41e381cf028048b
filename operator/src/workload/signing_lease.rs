//! Decides which Lease the pod of a node uses. Pure.
//!
//! A hotkey has one Lease on each subnet. The running pod names its Lease in an annotation, and the Role follows the pod. The name is
//! not part of the pod's revision.
//!
//! # Upgrade
//! Earlier releases had one *shared Lease* for all subnets of a hotkey, and a *shared reservation*, without a netuid, for the node
//! that may hold it. Their sidecars stop when another process uses their account. So the operator creates no shared reservation, but
//! while one exists, only its holder signs:
//!
//! 1. The holder's pod gets the annotation, and keeps the shared Lease for as long as it runs.
//! 2. The holder releases the shared reservation when its sidecar has been upgraded. That triggers the other nodes of the hotkey.
//! 3. Their pods lack the annotation and are replaced. Every later pod uses the Lease of its subnet.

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

/// The Leases that the pods of a node can have.
pub(super) struct SigningLeases<'a> {
    workload: &'a Workload,
    observed: &'a Observed,
    network: &'a Network,
    of_subnet: String,
    pub(super) shared: String,
    pub(super) shared_reservation: String,
}

impl<'a> SigningLeases<'a> {
    /// `None` while the hotkey or the chain is not known.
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

    /// The Lease of the next pod.
    pub(super) fn next(&self) -> LeaseAccess<'_> {
        match self.observed.shared_reservation {
            Reservation::Held => LeaseAccess { name: &self.shared, may_hold: true },
            Reservation::Taken(_) | Reservation::Unknown => LeaseAccess { name: &self.shared, may_hold: false },
            Reservation::Free | Reservation::Abandoned { .. } => LeaseAccess { name: &self.of_subnet, may_hold: true },
        }
    }

    /// The Lease that the Role must name now. `None` if the Role stays as it is until the running pod is gone.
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

    /// The Lease in the annotation of the running pod. Somebody who can edit the pod must not get the right to any other Lease.
    fn annotated(&self) -> Option<&str> {
        let name = self.observed.pod.as_ref()?.annotations().get(labels::LEASE)?;
        [&self.of_subnet, &self.shared].contains(&name).then_some(name.as_str())
    }

    /// Whether the running pod has no Lease, and the next one would. A program with the hotkey needs none.
    pub(super) fn needs_new_pod(&self) -> bool {
        let needs_lease = self.observed.pod.as_ref().and_then(wallet::mode_of) != Some(WalletMode::Mounted);
        needs_lease && self.observed.old_hotkey.is_none() && self.current().is_none() && self.next().may_hold
    }

    /// The node whose sidecar must be upgraded before this node can sign.
    pub(super) fn waits_for(&self) -> Option<&ReservationHolder> {
        let Reservation::Taken(holder) = &self.observed.shared_reservation else { return None };
        (self.observed.old_hotkey.is_none() && self.annotated().is_none()).then_some(holder)
    }

    /// The next step towards the release of the shared reservation, if this node holds it.
    pub(super) fn upgrade_step(&self, default_image: &DefaultImage) -> Option<Step> {
        if self.observed.shared_reservation != Reservation::Held || self.observed.old_hotkey.is_some() {
            return None;
        }
        if self.observed.pod.is_some() && self.annotated().is_none() {
            return Some(Step::PatchPod(json!({ "metadata": { "annotations": { labels::LEASE: self.shared } } })));
        }
        self.is_upgraded(default_image).then(|| Step::Release { name: self.shared_reservation.clone(), uid: None })
    }

    /// Whether neither the running pod, nor the next one, nor a rollback has an earlier sidecar. Only the default image is known to be
    /// of this release. A suspended node proves no pod, and must not block the others.
    fn is_upgraded(&self, default_image: &DefaultImage) -> bool {
        let rollback = self.observed.history.working.as_ref().filter(|_| !self.workload.spec.suspend);
        let mut pods = self.observed.pod.iter().chain(rollback.map(|record| &*record.pod));
        sidecar_image(self.workload, self.network, default_image) == default_image.name
            && pods.all(|pod| Revision::of(pod).shared.sidecar == default_image.name)
    }
}
