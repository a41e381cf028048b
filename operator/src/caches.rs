//! Caches of the objects that the operator creates. A reconcile reads from them, so it costs no request if nothing has changed.
//!
//! A cluster can have ten thousand nodes with eight objects each. So a cache keeps no whole objects. It keeps hashes of their
//! fields, which tell whether an object is as it should be, and of some kinds the facts that a reconcile needs.
//!
//! A cache receives watch events and the responses to the operator's own writes, and ignores older versions. So a reconcile always
//! sees the writes of the previous one. Only decisions that cannot be undone, such as handing over a hotkey, read from the API server.

use std::collections::{HashMap, HashSet};
use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use crds::Json;
use crds::v1alpha1::{HotkeyReservation, HotkeyReservationSpec};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, ContainerStatus, PersistentVolumeClaim, Pod, Service, ServiceAccount,
};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::{Resource, ResourceExt as _};
use kube_runtime::watcher::Event;
use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::sync::SetOnce;

use crate::labels;
use crate::resources::sidecar::{SETTINGS_VOLUME, STATE_VOLUME};
use crate::resources::wallet::{HOOK_VOLUME, WALLET_VOLUME};
use crate::resources::{last_good, service};

/// A kind with a cache.
pub(crate) trait Cached:
    Resource<DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned + Send + Sync + 'static
{
    /// What reconciles need to know of an object, besides whether it is as it should be.
    type Facts: Clone + PartialEq + Send + 'static;

    /// Whether the operator changes objects of this kind after it has created them.
    const IS_APPLIED: bool = true;

    fn facts(&self) -> Self::Facts;

    fn cache(caches: &Caches) -> &Cache<Self>;
}

/// The caches of all kinds that the operator makes, except Leases: sidecars change them all the time.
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
    pub(crate) reservations: Cache<HotkeyReservation>,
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
            self.reservations.read.wait(),
        );
    }
}

/// Namespace and name. Objects of the cluster have an empty namespace.
type Key = (String, String);

pub(crate) struct Cache<K: Cached> {
    content: Mutex<Content<K::Facts>>,
    read: SetOnce<()>,
}

struct Content<F> {
    /// In boxes, because half of a table can be empty.
    entries: HashMap<Key, Box<Entry<F>>>,
    /// What the list that is being read has named.
    listed: HashSet<Key>,
}

#[derive(Clone)]
struct Entry<F> {
    version: u64,
    live: Live,
    /// Hash of the desired object that this one is known to agree with. A cluster may write values in another way than we do, and
    /// applying them once more would not help.
    applied: Option<u64>,
    facts: F,
}

/// A change of a cache.
pub(crate) enum CacheEvent<'a, K> {
    /// An object is new, or has changed.
    Changed(&'a K),
    Deleted(&'a K),
    /// A relist showed that objects are gone. The cache no longer has their metadata.
    DeletedUnknown,
}

impl<K: Cached> Default for Cache<K> {
    fn default() -> Self {
        Self { content: Mutex::new(Content { entries: HashMap::new(), listed: HashSet::new() }), read: SetOnce::new() }
    }
}

impl<K: Cached> Cache<K> {
    /// Applies an event of the watch.
    pub(crate) fn handle(&self, event: &Event<K>, notify: impl Fn(CacheEvent<'_, K>)) {
        match event {
            Event::Init => self.content.lock().listed.clear(),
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
                // After a relist, this is set already.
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
                // Another object with this name may be there already.
                let gone = content.entries.get(&key).is_some_and(|entry| entry.version <= version);
                if gone {
                    content.entries.remove(&key);
                }
                drop(content);
                if gone {
                    notify(CacheEvent::Deleted(object));
                }
            }
        }
    }

    /// Stores the response to a write.
    pub(crate) fn put(&self, object: &K) {
        self.insert(object, None);
    }

    /// Returns whether something changed that reconciles can see.
    fn insert(&self, object: &K, applied: Option<u64>) -> bool {
        let (key, version) = (key(object), version(object));
        let known = |entry: &Entry<K::Facts>| entry.version != 0 && entry.version >= version;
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
            Some(before) if before.version > version => false,
            Some(before) => {
                let changed = before.live != entry.live || before.facts != entry.facts;
                *before = entry;
                changed
            }
            None => {
                content.entries.insert(key, entry);
                true
            }
        }
    }

    /// The facts of an object; `None` if there is none.
    pub(crate) fn get(&self, namespace: &str, name: &str) -> Option<K::Facts> {
        let content = self.content.lock();
        content.entries.get(&(namespace.to_owned(), name.to_owned())).map(|entry| entry.facts.clone())
    }

    /// The facts of all objects that `wanted` selects.
    pub(crate) fn select(&self, wanted: impl Fn(&K::Facts) -> bool) -> Vec<K::Facts> {
        let content = self.content.lock();
        content.entries.values().map(|entry| &entry.facts).filter(|facts| wanted(facts)).cloned().collect()
    }

    /// The namespaces with an object of this name.
    pub(crate) fn namespaces_with(&self, name: &str) -> Vec<String> {
        let content = self.content.lock();
        content.entries.keys().filter(|(_, found)| found == name).map(|(namespace, _)| namespace.clone()).collect()
    }

    /// How an object stands, and the hash of what was applied last if it is still as that left it.
    pub(crate) fn live(&self, namespace: &str, name: &str) -> Option<(Live, Option<u64>)> {
        let content = self.content.lock();
        let entry = content.entries.get(&(namespace.to_owned(), name.to_owned()))?;
        Some((entry.live.clone(), entry.applied))
    }

    /// Remembers that an object agrees with the desired one that has this hash.
    pub(crate) fn agrees(&self, namespace: &str, name: &str, live: &Live, hash: u64) {
        let mut content = self.content.lock();
        let entry = content.entries.get_mut(&(namespace.to_owned(), name.to_owned()));
        // The object may have changed in the meantime.
        if let Some(entry) = entry.filter(|entry| entry.live == *live) {
            (entry.applied, entry.live.fields) = (Some(hash), Box::default());
        }
    }

    /// Stores the response to an apply.
    pub(crate) fn applied(&self, object: &K, hash: u64) {
        self.insert(object, Some(hash));
    }
}

fn key<K: Resource>(object: &K) -> Key {
    (object.namespace().unwrap_or_default(), object.name_any())
}

/// Versions grow with every write, in every API server that there is. 0 if there is none.
pub(crate) fn version(object: &impl Resource) -> u64 {
    object.meta().resource_version.as_ref().and_then(|version| version.parse().ok()).unwrap_or_default()
}

/// Fields of a live object.
#[derive(Debug, Clone, Default)]
pub(crate) struct Live {
    /// Kind and name of the object's controller.
    pub(crate) controller: Option<Box<str>>,
    /// Hash of all fields.
    hash: u64,
    /// Sorted. Empty when the object is known to be as it should be.
    fields: Box<[u64]>,
}

impl PartialEq for Live {
    fn eq(&self, other: &Self) -> bool {
        (&self.controller, self.hash) == (&other.controller, other.hash)
    }
}

impl Live {
    pub(crate) fn of<K: Resource + Serialize>(object: &K) -> Self {
        let (fields, mut hasher) = (fields(object), DefaultHasher::new());
        fields.hash(&mut hasher);
        Self { controller: controller(object), hash: hasher.finish(), fields }
    }

    /// Whether the live object has all fields of `wanted`. What the API server added does not count.
    pub(crate) fn covers<K: Serialize>(&self, wanted: &K) -> bool {
        fields(wanted).iter().all(|field| self.fields.binary_search(field).is_ok())
    }
}

pub(crate) fn controller(object: &impl Resource) -> Option<Box<str>> {
    let owner = object.owner_references().iter().find(|owner| owner.controller == Some(true))?;
    Some(format!("{} {}", owner.kind, owner.name).into())
}

/// A hash for each field of an object, with its path and its value.
fn fields<K: Serialize>(object: &K) -> Box<[u64]> {
    fn add(value: &Value, path: &DefaultHasher, fields: &mut Vec<u64>) {
        let mut add_leaf = |value: &str| {
            let mut hash = path.clone();
            value.hash(&mut hash);
            fields.push(hash.finish());
        };
        match value {
            Value::Object(entries) => {
                for (name, value) in entries {
                    let mut path = path.clone();
                    name.hash(&mut path);
                    add(value, &path, fields);
                }
            }
            Value::Array(items) => {
                add_leaf(&format!("length {}", items.len()));
                for (index, value) in items.iter().enumerate() {
                    let mut path = path.clone();
                    index.hash(&mut path);
                    add(value, &path, fields);
                }
            }
            leaf => add_leaf(&leaf.to_string()),
        }
    }
    let mut value = serde_json::to_value(object).unwrap_or_default();
    if let Some(entries) = value.as_object_mut() {
        // Nobody applies these.
        entries.remove("status");
        if let Some(meta) = entries.get_mut("metadata").and_then(Value::as_object_mut) {
            let own = ["managedFields", "resourceVersion", "uid", "creationTimestamp", "generation"];
            meta.retain(|name, _| !own.contains(&name.as_str()));
        }
    }
    let mut fields = Vec::new();
    add(&value, &DefaultHasher::new(), &mut fields);
    fields.sort_unstable();
    fields.into()
}

/// An object as text, without what changes with each write.
fn text<K: Resource + Serialize + DeserializeOwned>(mut object: K) -> Json<K> {
    (object.meta_mut().managed_fields, object.meta_mut().resource_version) = (None, None);
    Json::new(&object)
}

impl Cached for Pod {
    type Facts = Json<Self>;

    const IS_APPLIED: bool = false;

    /// Without most of the spec, which nothing can change in a running pod.
    fn facts(&self) -> Self::Facts {
        let mut pod = self.clone();
        if let Some(spec) = &mut pod.spec {
            (spec.affinity, spec.tolerations, spec.topology_spread_constraints) = (None, None, None);
            let read = |name: &str| [SETTINGS_VOLUME, STATE_VOLUME, WALLET_VOLUME, HOOK_VOLUME].contains(&name);
            spec.volumes.iter_mut().for_each(|volumes| volumes.retain(|volume| read(&volume.name)));
            for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
                let Container { name, image, resources, ports, .. } = std::mem::take(container);
                let ports = ports.filter(|_| name == labels::SIDECAR);
                *container = Container { name, image, resources, ports, ..Container::default() };
            }
        }
        if let Some(status) = &mut pod.status {
            let statuses = [&mut status.init_container_statuses, &mut status.container_statuses];
            for container in statuses.into_iter().flatten().flatten() {
                let ContainerStatus { name, image, ready, started, restart_count, state, last_state, .. } =
                    std::mem::take(container);
                let rest = ContainerStatus::default();
                *container = ContainerStatus { name, image, ready, started, restart_count, state, last_state, ..rest };
            }
        }
        text(pod)
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.pods
    }
}

impl Cached for PersistentVolumeClaim {
    type Facts = Json<Self>;

    fn facts(&self) -> Self::Facts {
        text(self.clone())
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.claims
    }
}

impl Cached for ConfigMap {
    /// Of the record of a working pod: which pod that is, if no later one has failed.
    type Facts = Option<String>;

    fn facts(&self) -> Self::Facts {
        last_good::proven(self)
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.config_maps
    }
}

impl Cached for Service {
    /// Of an axon's Service, which has the address that others see.
    type Facts = Option<Json<Self>>;

    fn facts(&self) -> Self::Facts {
        service::is_of_axon(&self.name_any()).then(|| text(self.clone()))
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.services
    }
}

/// A reservation without its metadata, which is several times as large.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Reserved {
    pub(crate) name: String,
    pub(crate) uid: Option<String>,
    pub(crate) spec: HotkeyReservationSpec,
}

impl Cached for HotkeyReservation {
    type Facts = Reserved;

    const IS_APPLIED: bool = false;

    fn facts(&self) -> Self::Facts {
        Reserved { name: self.name_any(), uid: self.uid(), spec: self.spec.clone() }
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.reservations
    }
}

impl Cached for ServiceAccount {
    /// When it was created.
    type Facts = Option<Timestamp>;

    fn facts(&self) -> Self::Facts {
        self.creation_timestamp().map(|time| time.0)
    }

    fn cache(caches: &Caches) -> &Cache<Self> {
        &caches.service_accounts
    }
}

macro_rules! cached_without_facts {
    ($($kind:ty: $field:ident),*) => {$(
        impl Cached for $kind {
            type Facts = ();

            fn facts(&self) {}

            fn cache(caches: &Caches) -> &Cache<Self> {
                &caches.$field
            }
        }
    )*};
}

cached_without_facts!(Role: roles, RoleBinding: role_bindings, PodDisruptionBudget: budgets);

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use serde_json::json;

    use super::*;

    #[test]
    fn what_the_server_added_is_no_difference_but_what_it_lost_is() {
        let live = json!({ "spec": { "type": "ClusterIP", "clusterIP": "10.0.0.1", "ports": [{ "port": 1, "protocol": "TCP" }] } });
        let live = Live { fields: fields(&live), ..Live::default() };
        assert!(live.covers(&json!({ "spec": { "type": "ClusterIP", "ports": [{ "port": 1 }] } })));
        assert!(!live.covers(&json!({ "spec": { "type": "NodePort" } })));
        assert!(!live.covers(&json!({ "spec": { "ports": [{ "port": 1 }, { "port": 2 }] } })));
        assert!(!live.covers(&json!({ "metadata": { "labels": { "a": "b" } } })));
    }

    fn service(name: &str, version: u32, port: u16) -> Service {
        let version = version.to_string();
        let spec = json!({ "ports": [{ "port": port }] });
        let meta = json!({ "name": name, "namespace": "default", "resourceVersion": version });
        serde_json::from_value(json!({ "metadata": meta, "spec": spec })).unwrap()
    }

    #[test]
    fn an_event_that_is_older_than_a_response_changes_nothing() {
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
        assert!(handle(Event::Apply(service("axon-a", 6, 1))).is_empty());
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

    #[test]
    fn a_pod_is_kept_with_all_that_a_reconcile_reads() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": { "name": "a", "resourceVersion": "1", "managedFields": [{ "manager": "x" }], "annotations": { "a": "b" } },
            "spec": {
                "nodeName": "m", "nodeSelector": { "disk": "fast" },
                "containers": [{ "name": "main", "image": "i:1", "args": ["x"], "resources": { "limits": { "cpu": "1" } } }],
            },
            "status": {
                "podIP": "10.0.0.1",
                "containerStatuses": [{ "name": "main", "image": "i:1", "imageID": "long", "ready": true, "restartCount": 0 }],
            },
        }))
        .unwrap();
        let kept = serde_json::to_value(pod.facts().read()).unwrap();
        assert_eq!(
            kept["spec"]["containers"],
            json!([{ "name": "main", "image": "i:1", "resources": { "limits": { "cpu": "1" } } }])
        );
        assert_eq!(kept["spec"]["nodeSelector"]["disk"], "fast");
        assert_eq!(kept["status"]["podIP"], "10.0.0.1");
        assert_eq!(kept["status"]["containerStatuses"][0]["ready"], true);
        assert_eq!(kept["metadata"], json!({ "name": "a", "annotations": { "a": "b" } }));
    }
}
