//! Reflector stores for Networks, Validators and Miners. Like the caches, they also receive the responses to the
//! operator's own writes.

use std::sync::Arc;

use crds::v1alpha1::{Miner, Network, ReservationHolder, Validator, WorkloadStatus};
use kube::ResourceExt as _;
use kube::core::DeserializeGuard;
use kube_runtime::reflector::store::Writer;
use kube_runtime::reflector::{self, ObjectRef, Store};
use kube_runtime::watcher;
use parking_lot::Mutex;
use tokio::sync::SetOnce;

use crate::cluster::caches::version;
use crate::cluster::watches::strip;
use crate::model::labels;
use crate::model::workload::{Kind, WorkloadKey, WorkloadResource};

/// An object that may have failed to deserialise, for example after a downgrade. One such object must not stop the
/// watch for all others.
pub(crate) type Guarded<K> = DeserializeGuard<K>;

/// The reflector store of one kind, and whether its initial list is complete.
#[derive(Clone)]
pub(crate) struct Watched<K: kube::Resource<DynamicType = ()> + Clone + 'static> {
    store: Store<Guarded<K>>,
    writer: Arc<Mutex<Writer<Guarded<K>>>>,
    // Set once the initial list is complete. `Store::wait_until_ready` wakes only its most recent waiter.
    read: Arc<SetOnce<()>>,
}

impl<K> Default for Watched<K>
where
    K: kube::Resource<DynamicType = ()> + Clone + 'static,
{
    fn default() -> Self {
        let (store, writer) = reflector::store();
        Self { store, writer: Arc::new(Mutex::new(writer)), read: Arc::new(SetOnce::new()) }
    }
}

impl<K> Watched<K>
where
    K: kube::Resource<DynamicType = ()> + Clone + 'static,
{
    /// Applies a watch event, and calls `notify` for each changed object.
    pub(crate) fn handle(&self, event: &watcher::Event<Guarded<K>>, notify: impl Fn(&Guarded<K>)) {
        let known = |object: &Guarded<K>| {
            self.store.get(&ObjectRef::from_obj(object)).map(|known| version(&*known)).filter(|version| *version != 0)
        };
        // Responses and events arrive on different threads, so the versions are compared under the lock.
        let mut writer = self.writer.lock();
        match event {
            // The operator's own writes arrive twice: as a response and as an event.
            watcher::Event::Apply(object) if known(object) == Some(version(object)) => return,
            // The response to a later write has brought this change into the store, but has not triggered a reconcile.
            watcher::Event::Apply(object) if known(object).is_some_and(|known| known > version(object)) => {}
            watcher::Event::Delete(object) if known(object).is_some_and(|known| known > version(object)) => return,
            event => writer.apply_watcher_event(event),
        }
        drop(writer);
        match event {
            watcher::Event::Apply(object) | watcher::Event::Delete(object) => notify(object),
            watcher::Event::InitDone => {
                // This fails harmlessly after a relist, because the store is already marked as ready.
                let _ = self.read.set(());
                self.store.state().iter().for_each(|object| notify(object));
            }
            watcher::Event::Init | watcher::Event::InitApply(_) => {}
        }
    }

    /// Stores the response to a write, so that the next reconcile starts from it. The operator creates none of these
    /// objects, so one that is not in the store has been deleted since.
    pub(crate) fn put(&self, mut object: K) {
        strip(object.meta_mut());
        let object = DeserializeGuard(Ok(object));
        let mut writer = self.writer.lock();
        if self.store.get(&ObjectRef::from_obj(&object)).is_some_and(|known| version(&*known) <= version(&object)) {
            writer.apply_watcher_event(&watcher::Event::Apply(object));
        }
    }

    /// Returns the reflector store, for a controller to read from.
    pub(crate) fn store(&self) -> Store<Guarded<K>> {
        self.store.clone()
    }

    /// Counts the objects for which `wanted` returns true, skipping those that could not be deserialised.
    pub(crate) fn count(&self, wanted: impl Fn(&K) -> bool) -> usize {
        self.store.state().iter().filter(|guarded| guarded.0.as_ref().is_ok_and(&wanted)).count()
    }

    fn keys(&self, wanted: impl Fn(&K) -> bool) -> Vec<WorkloadKey>
    where
        K: WorkloadResource,
    {
        let all = self.store.state();
        let readable = all.iter().filter_map(|guarded| guarded.0.as_ref().ok());
        readable.filter(|workload| wanted(workload)).map(WorkloadResource::key).collect()
    }
}

/// The in-memory copies of all Networks, Validators and Miners, which the watches keep up to date.
#[derive(Clone, Default)]
pub(crate) struct Stores {
    pub(crate) networks: Watched<Network>,
    pub(crate) validators: Watched<Validator>,
    pub(crate) miners: Watched<Miner>,
}

impl Stores {
    /// Waits until the initial lists are complete.
    pub(crate) async fn ready(&self) {
        tokio::join!(self.networks.read.wait(), self.validators.read.wait(), self.miners.read.wait());
    }

    /// Returns a Network by name. A Network that is being deleted is only returned while it still has the operator's
    /// finalizer, which remains until the Network's workloads are gone.
    pub(crate) fn network(&self, name: &str) -> Option<Arc<Network>> {
        let found = self.networks.store.get(&ObjectRef::new(name))?;
        let waits = |network: &Network| network.finalizers().iter().any(|name| name == labels::NETWORK_FINALIZER);
        let found =
            found.0.as_ref().ok().filter(|network| network.metadata.deletion_timestamp.is_none() || waits(network));
        found.map(|network| Arc::new(network.clone()))
    }

    /// Returns the deserialisation error of a Network that exists but cannot be parsed.
    pub(crate) fn network_problem(&self, name: &str) -> Option<String> {
        let found = self.networks.store.get(&ObjectRef::new(name))?;
        found.0.as_ref().err().map(|invalid| invalid.error.clone())
    }

    /// Returns the Validators that belong to a Network.
    pub(crate) fn validators_of(&self, network: &str) -> Vec<Validator> {
        readable(&self.validators, |validator| validator.network() == network)
    }

    /// Returns all Networks, except those that could not be deserialised.
    pub(crate) fn all_networks(&self) -> Vec<Network> {
        readable(&self.networks, |_| true)
    }

    /// Calls `visit` with the key, Network name and status of each workload that has a status.
    pub(crate) fn visit_workloads(&self, mut visit: impl FnMut(&WorkloadKey, &str, &WorkloadStatus)) {
        fn each<N: WorkloadResource>(
            watched: &Watched<N>,
            visit: &mut impl FnMut(&WorkloadKey, &str, &WorkloadStatus),
        ) {
            for workload in watched.store.state().iter().filter_map(|guarded| guarded.0.as_ref().ok()) {
                if let Some(status) = workload.workload_status() {
                    visit(&workload.key(), workload.network(), status);
                }
            }
        }
        each(&self.validators, &mut visit);
        each(&self.miners, &mut visit);
    }

    /// Returns the keys of all workloads whose status matches `wanted`.
    pub(crate) fn keys_with(&self, wanted: impl Fn(&WorkloadStatus) -> bool) -> Vec<WorkloadKey> {
        let mut keys = self.validators.keys(|validator| validator.status.as_ref().is_some_and(&wanted));
        keys.extend(self.miners.keys(|miner| miner.status.as_ref().is_some_and(&wanted)));
        keys
    }

    /// Returns the keys of a Network's workloads.
    pub(crate) fn keys_of(&self, network: &str) -> Vec<WorkloadKey> {
        let mut keys = self.validators.keys(|validator| validator.network() == network);
        keys.extend(self.miners.keys(|miner| miner.network() == network));
        keys
    }

    /// Returns the keys of all workloads.
    pub(crate) fn all_keys(&self) -> Vec<WorkloadKey> {
        [self.validators.keys(|_| true), self.miners.keys(|_| true)].concat()
    }

    /// Returns a workload's UID and the name of its Network.
    pub(crate) fn workload(&self, key: &WorkloadKey) -> Option<(String, String)> {
        fn find<N: WorkloadResource>(watched: &Watched<N>, key: &WorkloadKey) -> Option<(String, String)> {
            let found = watched.store.get(&ObjectRef::new(&key.name).within(&key.namespace))?;
            let workload = found.0.as_ref().ok()?;
            Some((workload.uid()?, workload.network().to_owned()))
        }
        match key.kind {
            Kind::Validator => find(&self.validators, key),
            Kind::Miner => find(&self.miners, key),
        }
    }

    /// Returns the whole Validator or Miner resource as JSON.
    pub(crate) fn workload_json(&self, key: &WorkloadKey) -> Option<serde_json::Value> {
        fn find<N: WorkloadResource>(watched: &Watched<N>, key: &WorkloadKey) -> Option<serde_json::Value> {
            let found = watched.store.get(&ObjectRef::new(&key.name).within(&key.namespace))?;
            serde_json::to_value(found.0.as_ref().ok()?).ok()
        }
        match key.kind {
            Kind::Validator => find(&self.validators, key),
            Kind::Miner => find(&self.miners, key),
        }
    }

    pub(crate) fn is_gated_miner(&self, key: &WorkloadKey) -> bool {
        let found = self.miners.store.get(&ObjectRef::new(&key.name).within(&key.namespace));
        key.kind == Kind::Miner
            && found.is_some_and(|found| found.0.as_ref().is_ok_and(|miner| miner.spec.axon.gate.is_some()))
    }

    /// Returns whether the Validator or Miner that holds a hotkey reservation is in the stores, with the same UID.
    pub(crate) fn has_holder(&self, holder: &ReservationHolder) -> bool {
        self.workload(&WorkloadKey::of_holder(holder)).is_some_and(|(uid, _)| uid == holder.uid)
    }
}

fn readable<K>(watched: &Watched<K>, belongs: impl Fn(&K) -> bool) -> Vec<K>
where
    K: kube::Resource<DynamicType = ()> + Clone + 'static,
{
    watched
        .store
        .state()
        .iter()
        .filter_map(|guarded| guarded.0.as_ref().ok())
        .filter(|object| belongs(object))
        .cloned()
        .collect()
}

/// A workload kind that has a reflector store.
pub(crate) trait StoredWorkload: WorkloadResource {
    fn watched(stores: &Stores) -> &Watched<Self>;
}

impl StoredWorkload for Validator {
    fn watched(stores: &Stores) -> &Watched<Self> {
        &stores.validators
    }
}

impl StoredWorkload for Miner {
    fn watched(stores: &Stores) -> &Watched<Self> {
        &stores.miners
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Barrier;
    use std::time::Duration;

    use super::*;
    use crate::fixtures;

    fn network(version: u64) -> Network {
        let mut network = fixtures::network();
        network.metadata.resource_version = Some(version.to_string());
        network
    }

    /// Passes a watch event with this resource version to the store, and returns whether it triggers a reconcile.
    fn triggers(networks: &Watched<Network>, version: u64) -> bool {
        let is_triggered = Cell::new(false);
        networks.handle(&watcher::Event::Apply(DeserializeGuard(Ok(network(version)))), |_| is_triggered.set(true));
        is_triggered.get()
    }

    fn stored_version(networks: &Watched<Network>) -> u64 {
        version(&*networks.store.state()[0])
    }

    #[test]
    fn an_edit_triggers_a_reconcile_although_the_response_to_a_later_write_arrives_first() {
        let networks = fixtures::watched(vec![network(5)]);
        networks.put(network(7));
        assert!(triggers(&networks, 6), "the reconcile that wrote version 7 had read version 5");
        assert_eq!(stored_version(&networks), 7);
        assert!(!triggers(&networks, 7), "the operator's own write is not a change");
    }

    #[test]
    fn a_late_response_does_not_bring_back_a_deleted_object() {
        let networks = fixtures::watched(vec![network(5)]);
        networks.handle(&watcher::Event::Delete(DeserializeGuard(Ok(network(7)))), |_| {});
        networks.put(network(6));
        assert!(networks.store.is_empty());
    }

    #[test]
    fn a_response_does_not_replace_a_newer_edit_that_arrives_at_the_same_time() {
        let networks = fixtures::watched(vec![network(1)]);
        for round in 1..2000 {
            let (written, edited) = (2 * round, 2 * round + 1);
            let start = Barrier::new(2);
            std::thread::scope(|scope| {
                scope.spawn(|| {
                    start.wait();
                    networks.put(network(written));
                });
                start.wait();
                assert!(triggers(&networks, edited));
            });
            assert_eq!(stored_version(&networks), edited);
        }
    }

    #[tokio::test]
    async fn the_initial_list_wakes_all_waiters() {
        let networks = Watched::<Network>::default();
        let waiters: Vec<_> = (0..3)
            .map(|_| {
                let networks = networks.clone();
                tokio::spawn(async move { *networks.read.wait().await })
            })
            .collect();
        // Let all tasks start waiting before the first event.
        tokio::task::yield_now().await;
        networks.handle(&watcher::Event::Init, |_| {});
        networks.handle(&watcher::Event::InitDone, |_| {});
        let all = tokio::time::timeout(Duration::from_secs(30), futures::future::join_all(waiters)).await;
        assert!(all.expect("a waiter still waits").iter().all(Result::is_ok));
    }
}
