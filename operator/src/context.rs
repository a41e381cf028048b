//! The context that is passed to every reconcile.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use crds::v1alpha1::Network;
use kube::Client;
use parking_lot::Mutex;

use crate::cluster::caches::Caches;
use crate::cluster::dry_run::DryRuns;
use crate::cluster::events::Recorder;
use crate::cluster::hotkeys::Hotkeys;
use crate::cluster::stores::Stores;
use crate::cluster::throttle::Throttle;
use crate::cluster::triggers::Triggers;
use crate::cluster::writes::ObjectWriter;
use crate::error::Error;
use crate::model::workload::{Kind, WorkloadKey};
use crate::probes::axons::Axons;
use crate::probes::chains::Chains;
use crate::probes::gateways::Gateways;
use crate::probes::leases::Leases;
use crate::probes::registries::Registries;
use crate::probes::sidecars::Sidecars;
use crate::resources::pod::DefaultImage;
use crate::rollout::disruptions::{Disruptions, Rollout};
use crate::rollout::ended_pods::EndedPods;
use crate::rollout::endpoints::{EndpointList, Endpoints};
use crate::telemetry::metrics::Metrics;
use crate::workload::hold::Renewals;

/// Clients, caches and in-memory state shared by all reconciles.
pub(crate) struct Context {
    pub(crate) client: Client,
    pub(crate) stores: Stores,
    pub(crate) caches: Arc<Caches>,
    pub(crate) hotkeys: Hotkeys,
    pub(crate) chains: Arc<Chains>,
    pub(crate) gateways: Gateways,
    pub(crate) sidecars: Arc<Sidecars>,
    pub(crate) axons: Arc<Axons>,
    pub(crate) registries: Registries,
    pub(crate) endpoints: Endpoints,
    pub(crate) triggers: Arc<Triggers>,
    pub(crate) recorder: Recorder,
    pub(crate) metrics: Metrics,
    pub(crate) ended_pods: EndedPods,
    pub(crate) renewals: Renewals,
    /// Rate-limits the reconciles of each Network.
    pub(crate) reconcile_throttle: Throttle,
    /// Rate-limits updates of the network file in namespaces without validators.
    pub(crate) file_throttle: Throttle,
    pub(crate) dry_runs: DryRuns,
    pub(crate) disruptions: Disruptions,
    pub(crate) leases: Leases,
    /// Sidecar image for Networks that do not specify one.
    pub(crate) default_image: DefaultImage,
    /// Chain endpoints for Networks that do not specify any.
    pub(crate) default_endpoints: Vec<String>,
    /// The result of each Network's last reconcile, by name.
    pub(crate) versions: Mutex<HashMap<String, NetworkVersion>>,
}

/// The state of a Network that its workloads depend on. A change triggers their reconciles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NetworkVersion {
    /// Hash of the network file that the pods should have.
    pub(crate) file: String,
    /// Hash of the network file as it matters to miners: of the validator group, it covers only the ID.
    pub(crate) file_of_miners: String,
    /// The namespaces of the Network's workloads, each with an error message if the file could not be written there.
    pub(crate) namespaces: BTreeMap<String, Result<(), String>>,
    /// Generation of the Network's spec.
    pub(crate) generation: Option<i64>,
}

impl Context {
    /// Waits until the initial lists of all kinds are complete.
    pub(crate) async fn ready(&self) {
        tokio::join!(self.stores.ready(), self.caches.ready());
    }

    pub(crate) fn writer(&self) -> ObjectWriter<'_> {
        ObjectWriter { client: &self.client, caches: &self.caches }
    }

    pub(crate) fn rollout(&self) -> Rollout<'_> {
        let Self { disruptions, stores, sidecars, chains, triggers, .. } = self;
        Rollout { disruptions, stores, sidecars, chains, triggers }
    }

    pub(crate) fn network(&self, name: &str) -> Option<Arc<Network>> {
        self.stores.network(name)
    }

    /// Returns the chain endpoints that a Network's workloads currently use.
    pub(crate) async fn endpoints_in_force(&self, network: &Network) -> Result<EndpointList, Error> {
        let wanted = EndpointList::of_spec(network, &self.default_endpoints);
        self.endpoints.in_force((&self.client, &self.caches), network, wanted).await
    }

    /// Returns a Network as its workloads should see it, without new endpoints that have not responded yet.
    pub(crate) async fn network_of_workloads(&self, name: &str) -> Result<Option<Arc<Network>>, Error> {
        let Some(mut network) = self.network(name) else { return Ok(None) };
        let EndpointList { urls, is_default } = self.endpoints_in_force(&network).await?;
        Arc::make_mut(&mut network).spec.chain.endpoints = if is_default { Vec::new() } else { urls };
        Ok(Some(network))
    }

    /// Returns the hash of the network file as it applies to this workload, or an error message if the file could not
    /// be written to the workload's namespace. Returns `None` until either result is known.
    pub(crate) fn config_version(&self, network: &str, workload: &WorkloadKey) -> Option<Result<String, String>> {
        let versions = self.versions.lock();
        let version = versions.get(network)?;
        let written = version.namespaces.get(&workload.namespace)?.clone();
        Some(written.map(|()| match workload.kind {
            Kind::Validator => version.file.clone(),
            Kind::Miner => version.file_of_miners.clone(),
        }))
    }

    /// Records the result of a Network's reconcile, and triggers a reconcile of each workload that the change affects.
    pub(crate) fn set_network_version(&self, network: &str, version: NetworkVersion) {
        let mut versions = self.versions.lock();
        let before = versions.get(network).cloned();
        if before.as_ref() == Some(&version) {
            return;
        }
        let of_group = before.is_some_and(|before| NetworkVersion { file: version.file.clone(), ..before } == version);
        versions.insert(network.to_owned(), version);
        drop(versions);
        let workloads = self.stores.keys_of(network).into_iter();
        workloads.filter(|key| !of_group || key.kind == Kind::Validator).for_each(|key| self.triggers.workload(&key));
    }

    /// Triggers a reconcile of every workload of a Network.
    pub(crate) fn trigger_workloads_of(&self, network: &str) {
        for key in self.stores.keys_of(network) {
            self.triggers.workload(&key);
        }
    }
}
