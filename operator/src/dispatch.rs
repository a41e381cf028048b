//! Maps watch events, new blocks and sidecar status changes to the reconciles that they trigger.

use std::collections::HashMap;
use std::fmt::Debug;
use std::sync::Arc;

use crds::v1alpha1::{HotkeyReservation, Miner, Network, Validator, WorkloadStatus};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Api, Client, ResourceExt as _};
use kube_runtime::watcher::{self, Event};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use sidecar_util::{Hotkey, Neuron};
use tokio::task::JoinSet;

use crate::cluster::caches::{CacheEvent, Cached};
use crate::cluster::stores::{Guarded, StoredWorkload, Stores};
use crate::cluster::triggers::Triggers;
use crate::cluster::watches::Watches;
use crate::context::Context;
use crate::model::labels;
use crate::model::workload::{Kind, WorkloadKey};
use crate::probes::chains::{ChainState, OnChange, Problem};
use crate::probes::sidecars::OnStatusChange;
use crate::workload::status;

/// Starts one watch task per kind. Each updates its store or cache, and triggers the affected reconciles.
pub(crate) struct Dispatcher {
    ctx: Arc<Context>,
    client: Client,
    watches: Arc<Watches>,
    /// Namespaces to watch. An empty list means all namespaces.
    namespaces: Vec<String>,
    tasks: JoinSet<()>,
}

impl Dispatcher {
    /// Starts all watch tasks. They are aborted when the returned set is dropped.
    pub(crate) fn start(
        ctx: &Arc<Context>,
        client: Client,
        watches: Arc<Watches>,
        namespaces: Vec<String>,
    ) -> JoinSet<()> {
        let mut dispatcher = Self { ctx: Arc::clone(ctx), client, watches, namespaces, tasks: JoinSet::new() };
        dispatcher.watch_networks();
        dispatcher.watch_workloads::<Validator>();
        dispatcher.watch_workloads::<Miner>();
        dispatcher.watch_reservations();
        dispatcher.watch_kube_nodes();
        dispatcher.watch_owned::<Pod>();
        dispatcher.watch_owned::<PersistentVolumeClaim>();
        dispatcher.watch_owned::<ConfigMap>();
        dispatcher.watch_owned::<Service>();
        dispatcher.watch_owned::<ServiceAccount>();
        dispatcher.watch_owned::<Role>();
        dispatcher.watch_owned::<RoleBinding>();
        dispatcher.watch_owned::<PodDisruptionBudget>();
        dispatcher.watch_owned::<NetworkPolicy>();
        dispatcher.watch_foreign();
        dispatcher.tasks
    }

    fn watch<K>(&mut self, places: Vec<Api<K>>, config: watcher::Config, handle: fn(&Context, Event<K>))
    where
        K: kube::Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let ctx = Arc::clone(&self.ctx);
        self.tasks.spawn(Arc::clone(&self.watches).follow(places, config, move |event| handle(&ctx, event)));
    }

    fn everywhere<K: kube::Resource<DynamicType = ()>>(&self) -> Vec<Api<K>> {
        vec![Api::all(self.client.clone())]
    }

    fn in_namespaces<K>(&self) -> Vec<Api<K>>
    where
        K: kube::Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        if self.namespaces.is_empty() {
            return self.everywhere();
        }
        self.namespaces.iter().map(|namespace| Api::namespaced(self.client.clone(), namespace)).collect()
    }

    fn watch_networks(&mut self) {
        self.watch(self.everywhere(), watcher::Config::default(), |ctx, event: Event<Guarded<Network>>| {
            ctx.stores.networks.handle(&event, |network| {
                ctx.triggers.network(&network.name_any());
                if network.0.is_err() {
                    ctx.trigger_workloads_of(&network.name_any());
                }
            });
        });
    }

    fn watch_workloads<N: StoredWorkload>(&mut self) {
        self.watch(self.in_namespaces(), watcher::Config::default(), |ctx, event: Event<Guarded<N>>| {
            N::watched(&ctx.stores).handle(&event, |workload| {
                let (namespace, name) = (workload.namespace().unwrap_or_default(), workload.name_any());
                ctx.triggers.workload(&WorkloadKey { kind: N::KIND, namespace, name });
                // The Network's status aggregates its workloads.
                workload.0.iter().for_each(|workload| ctx.triggers.network(workload.network()));
            });
        });
    }

    /// Watches reservations. When a hotkey is released, this triggers the workloads that are waiting for it.
    fn watch_reservations(&mut self) {
        self.watch(self.everywhere(), watcher::Config::default(), |ctx, event: Event<HotkeyReservation>| {
            ctx.caches.reservations.handle(&event, |change| match change {
                CacheEvent::Changed(_) => {}
                CacheEvent::Deleted(reservation) => {
                    let wants = |status: &WorkloadStatus| status.hotkey.as_ref() == Some(&reservation.spec.hotkey);
                    ctx.stores.keys_with(wants).iter().for_each(|key| ctx.triggers.workload(key));
                }
                CacheEvent::DeletedUnknown => trigger_all(ctx),
            });
        });
    }

    fn watch_kube_nodes(&mut self) {
        self.watch(self.everywhere(), watcher::Config::default(), |ctx, event: Event<Node>| {
            ctx.caches.kube_nodes.handle(&event, |change| match change {
                CacheEvent::Changed(kube_node) | CacheEvent::Deleted(kube_node) => {
                    trigger_workloads_on(ctx, &kube_node.name_any());
                }
                CacheEvent::DeletedUnknown => trigger_all(ctx),
            });
        });
    }

    /// Watches the Services and network policies of others, on which the operator's own policies depend.
    fn watch_foreign(&mut self) {
        self.watch(self.in_namespaces(), watcher::Config::default(), |ctx, event: Event<Service>| {
            ctx.caches.foreign_services.handle_foreign(event, |change| trigger_namespace(ctx, &change));
        });
        self.watch(self.in_namespaces(), watcher::Config::default(), |ctx, event: Event<NetworkPolicy>| {
            ctx.caches.foreign_policies.handle_foreign(event, |change| trigger_namespace(ctx, &change));
        });
    }

    /// Watches a kind that the operator creates. A change to an object triggers a reconcile of its workload or Network.
    fn watch_owned<K: Cached + kube::Resource<Scope = NamespaceResourceScope>>(&mut self) {
        let managed = watcher::Config::default().labels(labels::MANAGED);
        self.watch(self.in_namespaces(), managed, |ctx, event: Event<K>| {
            K::cache(&ctx.caches).handle(&event, |change| match change {
                CacheEvent::Changed(object) | CacheEvent::Deleted(object) => {
                    trigger_owner(&ctx.triggers, object.meta());
                }
                CacheEvent::DeletedUnknown => trigger_all(ctx),
            });
        });
    }
}

/// Triggers a reconcile of the workload that an object was created for. If the object does not belong to a workload,
/// its Network is reconciled instead.
fn trigger_owner(triggers: &Triggers, object: &ObjectMeta) {
    let label = |name: &str| object.labels.as_ref()?.get(name);
    // A download pod lacks the workload labels, so fall back to the owner reference.
    let owner = object.owner_references.iter().flatten().next();
    let name = label(labels::WORKLOAD).or(label(labels::REPLICA_OF)).or(owner.map(|owner| &owner.name));
    let kind = label(labels::KIND).or(owner.map(|owner| &owner.kind));
    match (kind.and_then(|kind| Kind::parse(&kind.to_lowercase())), name, &object.namespace) {
        (Some(kind), Some(name), Some(namespace)) => {
            triggers.workload(&WorkloadKey { kind, namespace: namespace.clone(), name: name.clone() });
        }
        _ => label(labels::NETWORK).into_iter().for_each(|network| triggers.network(network)),
    }
}

/// Triggers a reconcile of every workload in the namespace of a changed object.
fn trigger_namespace<K: kube::Resource>(ctx: &Context, change: &CacheEvent<'_, K>) {
    let (CacheEvent::Changed(object) | CacheEvent::Deleted(object)) = change else { return trigger_all(ctx) };
    for key in ctx.stores.all_keys() {
        if object.meta().namespace.as_ref() == Some(&key.namespace) {
            ctx.triggers.workload(&key);
        }
    }
}

fn trigger_all(ctx: &Context) {
    ctx.stores.keys_with(|_| true).iter().for_each(|key| ctx.triggers.workload(key));
}

/// Triggers a reconcile of every workload that has a pod on this Kubernetes node.
fn trigger_workloads_on(ctx: &Context, kube_node: &str) {
    let is_on_it = |status: &WorkloadStatus| {
        let kube_nodes =
            status.pod.iter().map(|pod| &pod.node).chain(status.replicas.iter().map(|replica| &replica.node));
        kube_nodes.flatten().any(|name| name == kube_node)
    };
    ctx.stores.keys_with(is_on_it).iter().for_each(|key| ctx.triggers.workload(key));
}

/// Returns the callback for sidecar status changes. It triggers the workload, and for a validator also its Network.
pub(crate) fn on_sidecar_change(stores: Stores, triggers: Arc<Triggers>) -> OnStatusChange {
    Arc::new(move |key| {
        triggers.workload(key);
        if key.kind == Kind::Validator
            && let Some((_, network)) = stores.workload(key)
        {
            triggers.network(&network);
        }
    })
}

/// Returns the callback for chain changes. When a chain problem starts or ends, it triggers the Network and all its
/// workloads. Otherwise it triggers the workloads whose on-chain values changed, and the Network once per tempo.
pub(crate) fn on_chain_change(stores: Stores, triggers: Arc<Triggers>) -> OnChange {
    let previous: Mutex<HashMap<String, (Option<Problem>, bool)>> = Mutex::default();
    Arc::new(move |network, state| {
        let now = (state.problem.clone(), state.metagraph.is_some());
        let health_changed = previous.lock().insert(network.to_owned(), now.clone()) != Some(now);
        if health_changed {
            triggers.network(network);
            stores.keys_of(network).iter().for_each(|key| triggers.workload(key));
        } else {
            trigger_for_block(&stores, &triggers, network, state);
        }
    })
}

fn trigger_for_block(stores: &Stores, triggers: &Triggers, network: &str, state: &ChainState) {
    let (Some(metagraph), Some(object)) = (&state.metagraph, stores.network(network)) else { return };
    let minimum_stake = object.spec.minimum_stake.0;
    let by_hotkey: HashMap<Hotkey, &Neuron> = metagraph.neurons.iter().map(|neuron| (neuron.hotkey, neuron)).collect();
    let changed = |status: &WorkloadStatus| {
        let hotkey = status.hotkey.as_ref().and_then(|hotkey| hotkey.parse::<Hotkey>().ok());
        let neuron = hotkey.and_then(|hotkey| by_hotkey.get(&hotkey).copied());
        hotkey.is_some() && status::chain_changed(status, neuron, metagraph, minimum_stake)
    };
    stores.visit_workloads(|key, of, status| {
        if of == network && changed(status) {
            triggers.workload(key);
        }
    });
    let written = object.status.as_ref().and_then(|status| status.chain.as_ref()?.block).unwrap_or(0);
    if metagraph.block.abs_diff(written) >= u64::from(metagraph.tempo) {
        triggers.network(network);
    }
}
