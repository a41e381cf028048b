//! Writes to the API server. Objects are written under one field manager, and only if they differ from the cache.

use std::fmt::Debug;

use crds::v1alpha1::HotkeyReservation;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams, Preconditions, ValidationDirective};
use kube::{Client, Resource, ResourceExt as _};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::cluster::caches::{Cached, Caches, Live, controller};
use crate::error::{ApiContext as _, Error, is_lasting};
use crate::model::labels;
use crate::model::workload::WorkloadKey;

/// Kinds that are written with create and merge patch requests, which cost the API server less CPU time than
/// server-side apply. A merge patch keeps fields that were removed from the desired object. For these kinds, that can
/// only be the owner reference, which the patch therefore always sets.
const MERGED: [&str; 5] = ["ServiceAccount", "Role", "RoleBinding", "Lease", "PersistentVolumeClaim"];

/// Writes objects, and stores the responses in the caches.
pub(crate) struct ObjectWriter<'a> {
    pub(crate) client: &'a Client,
    pub(crate) caches: &'a Caches,
}

impl ObjectWriter<'_> {
    /// Creates a hotkey reservation. It is not an error if another workload created it first: the next reconcile sees
    /// which workload holds it.
    pub(crate) async fn reserve(&self, reservation: &HotkeyReservation) -> Result<(), Error> {
        let api: Api<HotkeyReservation> = Api::all(self.client.clone());
        match api.create(&PostParams::default(), reservation).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
            other => {
                let made = other.during(|| format!("create HotkeyReservation {}", reservation.name_any()))?;
                self.caches.reservations.put(&made);
                Ok(())
            }
        }
    }

    /// Creates a pod. Server-side apply is not used, because it would modify a pod that somebody else has created in
    /// the meantime.
    pub(crate) async fn create_pod(&self, namespace: &str, pod: &Pod) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let params = PostParams { field_manager: Some(labels::FIELD_MANAGER.into()), ..PostParams::default() };
        let made = match api.create(&params, pod).await {
            // The pod exists, but the watch misses it because its labels were removed. Cache it, so that the next
            // reconcile restores them.
            Err(kube::Error::Api(status)) if status.is_already_exists() => self.get(namespace, pod).await?,
            other => Some(other.during(|| format!("create Pod {namespace}/{}", pod.name_any()))?),
        };
        if let Some(made) = &made {
            self.caches.pods.put(made);
        }
        Ok(())
    }

    pub(crate) async fn patch_pod(&self, key: &WorkloadKey, patch: &Value) -> Result<(), Error> {
        self.patch_pod_named(&key.namespace, &key.object_name(), patch).await
    }

    pub(crate) async fn patch_pod_named(&self, namespace: &str, name: &str, patch: &Value) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let params = PatchParams { field_manager: Some(labels::FIELD_MANAGER.into()), ..PatchParams::default() };
        let patched = api.patch(name, &params, &Patch::Strategic(patch)).await.inspect(|pod| self.caches.pods.put(pod));
        ignore_missing(patched).during(|| format!("patch Pod {namespace}/{name}"))
    }

    pub(crate) async fn add_ephemeral_containers(
        &self,
        namespace: &str,
        name: &str,
        patch: &Value,
    ) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let patched = api.patch_ephemeral_containers(name, &PatchParams::default(), &Patch::Strategic(patch)).await;
        ignore_missing(patched.inspect(|pod| self.caches.pods.put(pod)))
            .during(|| format!("add ephemeral containers to Pod {namespace}/{name}"))
    }

    /// Releases an expired signing Lease on behalf of its holder, so that the next sidecar does not wait for it to
    /// expire again. Returns the new resource version, or `None` if the Lease has no holder or has changed since
    /// `version`. A change means that the holder is still alive.
    ///
    /// The holder is recorded as the predecessor, because it still sets weights while it cannot reach the API server.
    /// Without this record, the next sidecar would stop signing when it saw those weights.
    pub(crate) async fn release_lease(
        &self,
        namespace: &str,
        name: &str,
        version: &str,
    ) -> Result<Option<String>, Error> {
        let api: Api<Lease> = Api::namespaced(self.client.clone(), namespace);
        let lease = api.get_opt(name).await.during(|| format!("read Lease {namespace}/{name}"))?;
        let holder = lease.and_then(|lease| lease.spec?.holder_identity).filter(|holder| !holder.is_empty());
        let Some(holder) = holder else { return Ok(None) };
        let patch = json!({
            "metadata": { "resourceVersion": version, "annotations": { labels::PREDECESSOR: holder } },
            "spec": { "holderIdentity": "", "leaseDurationSeconds": 1 },
        });
        let released = api.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await;
        let next_version = released.as_ref().ok().and_then(Lease::resource_version);
        ignore_missing(released).map(|()| next_version).during(|| format!("release Lease {namespace}/{name}"))
    }

    /// Deletes a pod. A UID precondition protects a newer pod with the same name.
    pub(crate) async fn delete_pod(&self, pod: &Pod) -> Result<(), Error> {
        self.delete_pod_with(pod, None).await
    }

    /// Deletes a pod with the given grace period. With 0, the API server removes the pod without waiting for the
    /// kubelet.
    pub(crate) async fn delete_pod_with(&self, pod: &Pod, grace_period_seconds: Option<u32>) -> Result<(), Error> {
        if let Some(terminating) = self.delete_unwatched_pod(pod, grace_period_seconds).await? {
            self.caches.pods.put(&terminating);
        }
        Ok(())
    }

    /// Deletes a pod without updating the cache. Returns the pod if it is still terminating.
    pub(crate) async fn delete_unwatched_pod(
        &self,
        pod: &Pod,
        grace_period_seconds: Option<u32>,
    ) -> Result<Option<Pod>, Error> {
        let namespace = pod.namespace().unwrap_or_default();
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &namespace);
        let name = pod.name_any();
        let params = DeleteParams {
            preconditions: Some(Preconditions { uid: pod.uid(), resource_version: None }),
            grace_period_seconds,
            ..DeleteParams::default()
        };
        match api.delete(&name, &params).await {
            // Without a grace period the pod is gone, and the watch may already have removed it from the cache.
            Ok(response) => Ok(response.left().filter(|pod| pod.metadata.deletion_grace_period_seconds != Some(0))),
            failed => ignore_missing(failed).map(|()| None).during(|| format!("delete Pod {namespace}/{name}")),
        }
    }

    /// Writes `desired` with server-side apply, and returns whether a write was needed. The write is skipped if the
    /// operator last applied the same content, and nobody has changed those fields since.
    pub(crate) async fn apply_if_needed<K>(&self, namespace: &str, desired: K) -> Result<bool, Error>
    where
        K: Cached + Resource<DynamicType = (), Scope = NamespaceResourceScope>,
    {
        let (cache, name, hash) = (K::cache(self.caches), desired.name_any(), hash(&desired)?);
        let response = match cache.live(namespace, &name) {
            Some((_, applied)) if applied == Some(hash) => return Ok(false),
            Some((live, _)) => {
                let response = self.apply_over(namespace, desired, Some(&live)).await?;
                if response.is_none() {
                    cache.agrees(namespace, &name, &live, hash);
                }
                response
            }
            None => self.apply_unseen(namespace, desired, |_| {}).await?,
        };
        if let Some(response) = &response {
            cache.applied(response, hash);
        }
        Ok(response.is_some())
    }

    /// Applies an object that is not in the cache. The live object is read first, because the watches select by label,
    /// and so miss an object with the same name that belongs to somebody else.
    pub(crate) async fn apply_unseen<K>(
        &self,
        namespace: &str,
        desired: K,
        change: impl FnOnce(&mut Live),
    ) -> Result<Option<K>, Error>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
    {
        let mut live = self.get(namespace, &desired).await?.as_ref().map(Live::of);
        live.as_mut().map(change);
        self.apply_over(namespace, desired, live.as_ref()).await
    }

    async fn get<K>(&self, namespace: &str, like: &K) -> Result<Option<K>, Error>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let (api, name): (Api<K>, _) = (Api::namespaced(self.client.clone(), namespace), like.name_any());
        api.get_opt(&name).await.during(|| format!("get {} {namespace}/{name}", K::kind(&())))
    }

    /// Writes `desired` over the live object. Returns the API server's response, or `None` if no write was needed.
    async fn apply_over<K>(&self, namespace: &str, mut desired: K, live: Option<&Live>) -> Result<Option<K>, Error>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
    {
        // Owners are compared by kind and name, so an earlier workload with the same name is not a conflict. The
        // garbage collector is about to remove what that workload left behind.
        let owner = live.and_then(|live| live.controller.clone());
        if let Some(owner) = owner.filter(|owner| controller(&desired).is_some_and(|ours| ours != *owner)) {
            let object = format!("{} {namespace}/{}", K::kind(&()), desired.name_any());
            return Err(Error::OwnedByAnother { object, owner: owner.into() });
        }
        let applied = format!("{:016x}", hash(&desired)?);
        desired.annotations_mut().insert(labels::APPLIED.into(), applied);
        if live.is_some_and(|live| live.covers(&desired)) {
            return Ok(None);
        }
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let name = desired.name_any();
        let is_merged = MERGED.contains(&&*K::kind(&()));
        if live.is_none() && is_merged {
            let params = PostParams { field_manager: Some(labels::FIELD_MANAGER.into()), ..PostParams::default() };
            let made = api.create(&params, &desired).await;
            return made.map(Some).during(|| format!("create {} {namespace}/{name}", K::kind(&())));
        }
        let params = params(labels::FIELD_MANAGER);
        let merge = PatchParams { force: false, ..params.clone() };
        let response = if is_merged {
            let mut patch = to_value(&desired)?;
            patch["metadata"]["ownerReferences"] = json!(desired.owner_references());
            api.patch(&name, &merge, &Patch::Merge(&patch)).await
        } else {
            match api.patch(&name, &params, &Patch::Apply(&desired)).await {
                // Server-side apply keeps list items that somebody else added, such as a port with the same name, which
                // can make the object invalid. A merge patch replaces the whole list.
                Err(kube::Error::Api(status)) if status.code == 422 && live.is_some() => {
                    api.patch(&name, &merge, &Patch::Merge(&desired)).await
                }
                response => response,
            }
        };
        response.map(Some).during(|| format!("apply {} {namespace}/{name}", K::kind(&())))
    }

    pub(crate) async fn patch_claim(&self, namespace: &str, name: &str, patch: &Value) -> Result<(), Error> {
        let api: Api<PersistentVolumeClaim> = Api::namespaced(self.client.clone(), namespace);
        let patched = api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await;
        ignore_missing(patched.inspect(|claim| self.caches.claims.put(claim)))
            .during(|| format!("patch the claim {name}"))
    }

    /// Deletes a reservation. A UID precondition protects a newer reservation with the same name.
    pub(crate) async fn delete_reservation(&self, name: &str, uid: Option<String>) -> Result<(), Error> {
        let api: Api<HotkeyReservation> = Api::all(self.client.clone());
        let preconditions = Some(Preconditions { uid, resource_version: None });
        let params = DeleteParams { preconditions, ..DeleteParams::default() };
        ignore_missing(api.delete(name, &params).await).during(|| format!("delete HotkeyReservation {name}"))
    }
}

/// Returns the message of an error that persists until somebody changes the spec or the cluster's policies, or `None`
/// for other errors.
pub(crate) fn refusal(error: &Error) -> Option<String> {
    match error {
        Error::Api { operation, source: kube::Error::Api(status) } if is_lasting(status) => {
            Some(format!("cannot {operation}: {}", status.message))
        }
        Error::OwnedByAnother { .. } => Some(error.to_string()),
        _ => None,
    }
}

/// Treats "not found" and a failed precondition as success, because the targeted object no longer exists.
pub(crate) fn ignore_missing<T>(response: Result<T, kube::Error>) -> Result<(), kube::Error> {
    match response {
        Err(kube::Error::Api(status)) if status.is_not_found() || status.is_conflict() => Ok(()),
        other => other.map(drop),
    }
}

fn hash(object: &impl Serialize) -> Result<u64, Error> {
    Ok(Sha256::digest(to_value(object)?.to_string()).iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte)))
}

fn to_value(object: &impl Serialize) -> Result<Value, Error> {
    serde_json::to_value(object).map_err(|source| Error::Serialize { what: "an object of the operator", source })
}

/// Returns the parameters for a forced server-side apply. Field validation is disabled, because an apply rejects
/// unknown fields anyway, and validation would make the API server parse the patch twice.
pub(crate) fn params(manager: &str) -> PatchParams {
    PatchParams { field_validation: Some(ValidationDirective::Ignore), ..PatchParams::apply(manager).force() }
}
