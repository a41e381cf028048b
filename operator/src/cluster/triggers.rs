//! Requests for reconciles. A trigger carries only a name: watches, sidecars and the chain pass no state to a
//! reconcile.

use crds::v1alpha1::{Miner, Network, Validator};
use kube_runtime::reflector::ObjectRef;

use crate::cluster::controller::Trigger;
use crate::cluster::stores::Guarded;
use crate::model::workload::{Kind, WorkloadKey};

/// Handles for requesting reconciles from the Network, Validator and Miner controllers.
#[derive(Default)]
pub(crate) struct Triggers {
    pub(crate) networks: Trigger<Guarded<Network>>,
    pub(crate) validators: Trigger<Guarded<Validator>>,
    pub(crate) miners: Trigger<Guarded<Miner>>,
}

impl Triggers {
    /// Triggers a reconcile of a workload.
    pub(crate) fn workload(&self, key: &WorkloadKey) {
        match key.kind {
            Kind::Validator => self.validators.send(ObjectRef::new(&key.name).within(&key.namespace)),
            Kind::Miner => self.miners.send(ObjectRef::new(&key.name).within(&key.namespace)),
        }
    }

    /// Triggers a reconcile of a Network.
    pub(crate) fn network(&self, name: &str) {
        self.networks.send(ObjectRef::new(name));
    }
}
