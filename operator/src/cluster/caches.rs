//! Caches of the objects that the operator creates. A reconcile reads from them, so it sends no API requests if nothing
//! has changed.
//!
//! A cluster can have ten thousand workloads with eight objects each, so the caches do not store whole objects. They
//! store field hashes, which show whether an object is in its desired state. For some kinds they also store *facts*,
//! the parts of an object that a reconcile reads.
//!
//! A cache receives both watch events and the responses to the operator's own writes, and ignores older resource
//! versions. A reconcile therefore always sees the writes of the previous reconcile. Only decisions that cannot be
//! undone, such as handing over a hotkey, read from the API server.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::fmt::Debug;

use crds::v1alpha1::HotkeyReservation;
use k8s_openapi::api::core::v1::{ConfigMap, Node, PersistentVolumeClaim, Pod, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::{Resource, ResourceExt as _};
use kube_runtime::watcher::Event;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::SetOnce;

use crate::model::kube_node::KubeNode;
use crate::resources::network_policy::ForeignObjects;

mod facts;
mod fields;

pub(crate) use facts::{Reserved, StoredRecord};
pub(crate) use fields::{Live, controller};

/// Number of deletions that each cache remembers. They only have to outlast the writes that are in flight.
const DELETIONS_MAX: usize = 1000;

/// A resource kind that the operator caches.
pub(crate) trait Cached:
    Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// The parts of an object that reconciles read, stored in addition to its field hashes.
    type Facts: Clone + PartialEq + Send + 'static;

    /// Whether the operator applies a desired state to existing objects of this kind. If not, the cache does not keep a
    /// hash for each field.
    const IS_APPLIED: bool = true;

    fn facts(&self) -> Self::Facts;

    fn cache(caches: &Caches) -> &Cache<Self>;
}

/// The caches of Kubernetes nodes and of the kinds that the operator creates. Leases are not cached, because sidecars
/// update them constantly.
#[derive(Default)]
pub(crate) struct Caches {
    pub(crate) pods: Cache<Pod>,
    pub(crate) claims: Cache<PersistentVolumeClaim>,
    pub(crate) config_maps: Cache<ConfigMap>,
    pub(crate) services: Cache<Service>,
    pub(crate) service_accounts: Cache<ServiceAccount>,
    pub(crate) roles: Cache<Role>,
    pub(crate) role_bindings: Cache<RoleBinding>,
    pub(crate) budgets: Cache<PodDisruptionBudget>,
    pub(crate) policies: Cache<NetworkPolicy>,
    /// Services and policies that others have created. They have their own caches, so that the operator can never
    /// mistake them for its own objects.
    pub(crate) foreign_services: Cache<Service>,
    pub(crate) foreign_policies: Cache<NetworkPolicy>,
    pub(crate) reservations: Cache<HotkeyReservation>,
    pub(crate) kube_nodes: Cache<Node>,
}

impl Caches {
    /// Waits until the initial lists are complete.
    pub(crate) async fn ready(&self) {
        tokio::join!(
            self.pods.read.wait(),
            self.claims.read.wait(),
            self.config_maps.read.wait(),
            self.services.read.wait(),
            self.service_accounts.read.wait(),
            self.roles.read.wait(),
            self.role_bindings.read.wait(),
            self.budgets.read.wait(),
            self.policies.read.wait(),
            self.foreign_services.read.wait(),
            self.foreign_policies.read.wait(),
            self.reservations.read.wait(),
            self.kube_nodes.read.wait(),
        );
    }

    /// Returns the Services and network policies that others have created in a namespace.
    pub(crate) fn foreign_objects(&self, namespace: &str) -> ForeignObjects {
        let services = self.foreign_services.with_prefix(namespace, "").into_iter().flatten();
        let policies = self.foreign_policies.with_prefix(namespace, "").into_iter().flatten();
        ForeignObjects {
            services: services.map(|service| service.read()).collect(),
            policies: policies.map(|policy| policy.read()).collect(),
        }
    }

    /// Returns a Kubernetes node by name, or a placeholder if its Node object was deleted. If the Kubernetes node is
    /// down, this also looks for a successor with a new name.
    pub(crate) fn kube_node(&self, name: &str) -> KubeNode {
        let mut kube_node = self.kube_nodes.get("", name).unwrap_or_else(|| KubeNode::deleted(name));
        if kube_node.is_down() {
            kube_node.renamed_to = self.kube_nodes.select(|other| other.succeeds(&kube_node)).pop().map(|new| new.name);
        }
        kube_node
    }
}

/// An object's key in a cache: its namespace and name. Cluster-scoped objects have an empty namespace.
type Key = (String, String);

pub(crate) struct Cache<K: Cached> {
    content: Mutex<Content<K::Facts>>,
    read: SetOnce<()>,
}

struct Content<F> {
    /// The entries are boxed to save memory, because half of the slots in a B-tree node can be empty.
    entries: BTreeMap<Key, Box<Entry<F>>>,
    /// The objects seen so far in the list that the watch is reading. When the list is complete, all other entries are
    /// removed.
    listed: HashSet<Key>,
    /// The latest deletions, with their resource versions. The response to an earlier write can still arrive, and no
    /// event would remove that object again.
    deletions: VecDeque<(Key, u64)>,
}

#[derive(Clone)]
struct Entry<F> {
    version: u64,
    live: Live,
    /// Hash of the desired object that the live object is known to match. The API server may store a value in a
    /// different form than the operator sent, and applying it again would not change that.
    applied: Option<u64>,
    facts: F,
}

/// A change to a cache.
pub(crate) enum CacheEvent<'a, K> {
    /// An object is new, or has changed.
    Changed(&'a K),
    Deleted(&'a K),
    /// A relist showed that objects are gone. The cache no longer has their metadata.
    DeletedUnknown,
}

impl<K: Cached> Default for Cache<K> {
    fn default() -> Self {
        let content = Content { entries: BTreeMap::new(), listed: HashSet::new(), deletions: VecDeque::new() };
        Self { content: Mutex::new(content), read: SetOnce::new() }
    }
}

impl<K: Cached> Cache<K> {
    /// Applies a watch event, and calls `notify` if the change needs a reconcile.
    pub(crate) fn handle(&self, event: &Event<K>, notify: impl Fn(CacheEvent<'_, K>)) {
        match event {
            Event::Init => {
                let mut content = self.content.lock();
                content.listed.clear();
                // If the cluster was restored from a backup, the list has older versions of deleted objects.
                content.deletions.clear();
            }
            Event::InitApply(object) => {
                self.content.lock().listed.insert(key(object));
                if self.insert(object, None) {
                    notify(CacheEvent::Changed(object));
                }
            }
            Event::InitDone => {
                let mut content = self.content.lock();
                let listed = std::mem::take(&mut content.listed);
                let before = content.entries.len();
                content.entries.retain(|key, _| listed.contains(key));
                let lost = content.entries.len() < before;
                drop(content);
                // This fails harmlessly after a relist, because the cache is already marked as ready.
                let _ = self.read.set(());
                if lost {
                    notify(CacheEvent::DeletedUnknown);
                }
            }
            Event::Apply(object) => {
                if self.insert(object, None) {
                    notify(CacheEvent::Changed(object));
                }
            }
            Event::Delete(object) => {
                let (key, version) = (key(object), version(object));
                let mut content = self.content.lock();
                // A newer object with the same name may already be cached.
                let gone = content.entries.get(&key).is_some_and(|entry| entry.version <= version);
                if gone {
                    content.entries.remove(&key);
                    content.deletions.push_front((key, version));
                    content.deletions.truncate(DELETIONS_MAX);
                }
                drop(content);
                if gone {
                    notify(CacheEvent::Deleted(object));
                }
            }
        }
    }

    /// Like [`Self::handle`], but treats the operator's own objects as absent.
    pub(crate) fn handle_foreign(&self, event: Event<K>, notify: impl Fn(CacheEvent<'_, K>)) {
        match event {
            Event::InitApply(object) if !facts::is_foreign(&object) => {}
            Event::Apply(object) if !facts::is_foreign(&object) => self.handle(&Event::Delete(object), notify),
            event => self.handle(&event, notify),
        }
    }

    /// Stores the response to a write.
    pub(crate) fn put(&self, object: &K) {
        self.insert(object, None);
    }

    /// Removes an object that is known to be gone, unless the watch has replaced it in the meantime.
    pub(crate) fn remove_if(&self, namespace: &str, name: &str, is_gone: impl FnOnce(&K::Facts) -> bool) {
        let key = (namespace.to_owned(), name.to_owned());
        let mut content = self.content.lock();
        if content.entries.get(&key).is_some_and(|entry| is_gone(&entry.facts)) {
            content.entries.remove(&key);
        }
    }

    /// Stores an object unless a newer version is cached, or has been deleted. Returns whether the object may contain a
    /// change that no reconcile has seen.
    fn insert(&self, object: &K, applied: Option<u64>) -> bool {
        let (key, version) = (key(object), version(object));
        let known = |entry: &Entry<K::Facts>| entry.version != 0 && entry.version == version;
        if applied.is_none() && self.content.lock().entries.get(&key).is_some_and(|entry| known(entry)) {
            return false;
        }
        let mut live = Live::of(object);
        if applied.is_some() || !K::IS_APPLIED {
            live.fields = Box::default();
        }
        let entry = Box::new(Entry { version, live, applied, facts: object.facts() });
        let mut content = self.content.lock();
        match content.entries.get_mut(&key) {
            // The response to a later write has brought this change into the cache, but has not triggered a reconcile.
            Some(before) if before.version > version => true,
            Some(before) => {
                let changed = before.live != entry.live || before.facts != entry.facts;
                *before = entry;
                changed
            }
            None => {
                if content.deletions.iter().any(|(deleted, at)| *at > version && *deleted == key) {
                    return false;
                }
                content.entries.insert(key, entry);
                true
            }
        }
    }

    /// Returns the facts of an object, or `None` if the object is not cached.
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<K::Facts> {
        let content = self.content.lock();
        content.entries.get(&(namespace.to_owned(), name.to_owned())).map(|entry| entry.facts.clone())
    }

    /// Returns the cached parts of the objects in a namespace whose names start with `prefix`.
    pub(crate) fn with_prefix(&self, namespace: &str, prefix: &str) -> Vec<K::Facts> {
        let content = self.content.lock();
        let following = content.entries.range((namespace.to_owned(), prefix.to_owned())..);
        let matching = following.take_while(|(key, _)| key.0 == namespace && key.1.starts_with(prefix));
        matching.map(|(_, entry)| entry.facts.clone()).collect()
    }

    /// Returns the cached parts of all objects for which `wanted` returns true.
    pub(crate) fn select(&self, wanted: impl Fn(&K::Facts) -> bool) -> Vec<K::Facts> {
        let content = self.content.lock();
        content.entries.values().map(|entry| &entry.facts).filter(|facts| wanted(facts)).cloned().collect()
    }

    /// Returns the namespaces that contain an object with this name.
    pub(crate) fn namespaces_with(&self, name: &str) -> Vec<String> {
        let content = self.content.lock();
        content.entries.keys().filter(|(_, found)| found == name).map(|(namespace, _)| namespace.clone()).collect()
    }

    /// Returns an object's field hashes, and the hash of the desired object that it is known to match, if any.
    pub(crate) fn live(&self, namespace: &str, name: &str) -> Option<(Live, Option<u64>)> {
        let content = self.content.lock();
        let entry = content.entries.get(&(namespace.to_owned(), name.to_owned()))?;
        Some((entry.live.clone(), entry.applied))
    }

    /// Records that the cached object matches the desired object whose hash is `hash`. Does nothing if the cached
    /// object no longer equals `live`.
    pub(crate) fn agrees(&self, namespace: &str, name: &str, live: &Live, hash: u64) {
        let mut content = self.content.lock();
        let entry = content.entries.get_mut(&(namespace.to_owned(), name.to_owned()));
        // The object may have changed in the meantime.
        if let Some(entry) = entry.filter(|entry| entry.live == *live) {
            (entry.applied, entry.live.fields) = (Some(hash), Box::default());
        }
    }

    /// Stores the API server's response to an apply, together with the `hash` of the desired object that was applied.
    pub(crate) fn applied(&self, object: &K, hash: u64) {
        self.insert(object, Some(hash));
    }
}

fn key<K: Resource>(object: &K) -> Key {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// Returns the resource version as a number, or 0 if it is missing or not numeric. In all existing API servers, it
/// increases with every write.
pub(crate) fn version(object: &impl Resource) -> u64 {
    object.meta().resource_version.as_ref().and_then(|version| version.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use serde_json::json;

    use super::*;

    fn service(name: &str, version: u32, port: u16) -> Service {
        let version = version.to_string();
        let spec = json!({ "ports": [{ "port": port }] });
        let meta = json!({ "name": name, "namespace": "default", "resourceVersion": version });
        serde_json::from_value(json!({ "metadata": meta, "spec": spec })).unwrap()
    }

    #[test]
    fn a_late_response_does_not_bring_back_a_deleted_object() {
        let cache = Cache::<Service>::default();
        for round in 1..=10_000 {
            let name = format!("axon-{}", round % 3000);
            let at = |step: u32| service(&name, 10 * round + step, 1);
            cache.handle(&Event::Apply(at(0)), |_| {});
            cache.handle(&Event::Apply(at(1)), |_| {});
            cache.handle(&Event::Delete(at(2)), |_| {});
            cache.put(&at(1));
            cache.applied(&at(1), 7);
            assert!(cache.get("default", &name).is_none(), "round {round}");
        }
    }

    #[test]
    fn an_object_that_exists_is_stored_after_a_deletion_event() {
        // A watch also reports a deletion when an object loses its labels, and the object then keeps that version.
        for version in [6, 7] {
            let cache = Cache::<Service>::default();
            cache.handle(&Event::Apply(service("axon-a", 4, 1)), |_| {});
            cache.handle(&Event::Delete(service("axon-a", 6, 1)), |_| {});
            cache.put(&service("axon-a", version, 1));
            cache.put(&service("axon-b", 5, 1));
            assert_eq!(cache.with_prefix("default", "axon").len(), 2);
        }
    }

    #[test]
    fn a_list_brings_back_a_deleted_object() {
        let cache = Cache::<Service>::default();
        let at = |version| service("axon-a", version, 1);
        for event in [Event::Apply(at(5)), Event::Delete(at(6)), Event::Init, Event::InitApply(at(5)), Event::InitDone]
        {
            cache.handle(&event, |_| {});
        }
        assert!(cache.get("default", "axon-a").is_some());
    }

    #[test]
    fn an_event_that_is_older_than_a_response_is_reported_but_not_stored() {
        let (cache, events) = (Cache::<Service>::default(), RefCell::new(Vec::new()));
        let handle = |event: Event<Service>| {
            cache.handle(&event, |what| {
                events.borrow_mut().push(match what {
                    CacheEvent::Changed(object) => format!("put {}", object.name_any()),
                    CacheEvent::Deleted(object) => format!("gone {}", object.name_any()),
                    CacheEvent::DeletedUnknown => "lost".into(),
                });
            });
            events.take()
        };
        assert_eq!(handle(Event::Apply(service("axon-a", 5, 1))), ["put axon-a"]);
        cache.put(&service("axon-a", 7, 2));
        assert_eq!(handle(Event::Apply(service("axon-a", 6, 3))), ["put axon-a"]);
        assert!(handle(Event::Delete(service("axon-a", 6, 1))).is_empty());
        assert!(handle(Event::Apply(service("axon-a", 7, 2))).is_empty(), "the operator's own write is no change");
        let port = |service: Service| service.spec.unwrap().ports.unwrap()[0].port;
        assert_eq!(cache.get("default", "axon-a").flatten().map(|service| port(service.read())), Some(2));

        handle(Event::Init);
        assert_eq!(handle(Event::InitApply(service("axon-b", 8, 1))), ["put axon-b"]);
        assert_eq!(handle(Event::InitDone), ["lost"]);
        assert!(cache.get("default", "axon-a").is_none());
        assert_eq!(handle(Event::Delete(service("axon-b", 9, 1))), ["gone axon-b"]);
    }
}
