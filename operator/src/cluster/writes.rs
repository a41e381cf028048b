//! Writes to the API server. Objects are written under one field manager, and only if they differ from the cached ones.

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

/// Kinds that are created and merged, not applied, which costs the API server less CPU time. A merge keeps fields that the desired
/// object no longer has. Of these kinds, that can only be the owner.
const MERGED: [&str; 5] = ["ServiceAccount", "Role", "RoleBinding", "Lease", "PersistentVolumeClaim"];

/// Writes objects, and stores the responses in the caches.
pub(crate) struct ObjectWriter<'a> {
    pub(crate) client: &'a Client,
    pub(crate) caches: &'a Caches,
}

impl ObjectWriter<'_> {
    /// Creates a reservation. Losing the race for it is no error: the next reconcile sees who won.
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

    /// A pod is created and not applied: applying would change a pod that somebody else made in the meantime.
    pub(crate) async fn create_pod(&self, namespace: &str, pod: &Pod) -> Result<(), Error> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), namespace);
        let params = PostParams { field_manager: Some(labels::FIELD_MANAGER.into()), ..PostParams::default() };
        let made = match api.create(&params, pod).await {
            // Its labels were removed, so that the watch does not see it. The next reconcile puts them back.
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

    /// Releases an expired signing Lease as its holder would, so that the next sidecar need not wait for it again. Returns its new
    /// version, or `None` if the Lease has changed: then its holder lives.
    ///
    /// A holder that is cut off still sets weights. The next sidecar must know of it, or would stop at them.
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

    /// Deletes this pod and no later one of the same name.
    pub(crate) async fn delete_pod(&self, pod: &Pod) -> Result<(), Error> {
        self.delete_pod_with(pod, None).await
    }

    /// With a grace period of 0, the API server does not wait for the kubelet of the pod's machine.
    pub(crate) async fn delete_pod_with(&self, pod: &Pod, grace_period_seconds: Option<u32>) -> Result<(), Error> {
        let namespace = pod.namespace().unwrap_or_default();
        let api: Api<Pod> = Api::namespaced(self.client.clone(), &namespace);
        let name = pod.name_any();
        let params = DeleteParams {
            preconditions: Some(Preconditions { uid: pod.uid(), resource_version: None }),
            grace_period_seconds,
            ..DeleteParams::default()
        };
        let deleted = api.delete(&name, &params).await;
        // Without a grace period the pod is gone, and the watch may already have removed it from the cache.
        let is_terminating = |pod: &&Pod| pod.metadata.deletion_grace_period_seconds != Some(0);
        if let Some(terminating) =
            deleted.as_ref().ok().and_then(|response| response.as_ref().left()).filter(is_terminating)
        {
            self.caches.pods.put(terminating);
        }
        ignore_missing(deleted).during(|| format!("delete Pod {namespace}/{name}"))
    }

    /// Applies an object, unless the live one has all its fields and was last applied from the same object. Returns
    /// whether that needed a write.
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

    /// Applies an object that no watch has seen. The watches select by label, so an object of somebody else may have this name. It is
    /// read first.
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

    /// Returns the API server's response; `None` if the live object is as desired.
    async fn apply_over<K>(&self, namespace: &str, mut desired: K, live: Option<&Live>) -> Result<Option<K>, Error>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned,
    {
        // An earlier node of the same name is no other owner: the garbage collector is about to remove what it left.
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
                // An apply keeps what somebody else added to a list, such as a port with the same name. A merge replaces the list.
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

    /// Deletes this reservation and no later one of the same name.
    pub(crate) async fn delete_reservation(&self, name: &str, uid: Option<String>) -> Result<(), Error> {
        let api: Api<HotkeyReservation> = Api::all(self.client.clone());
        let preconditions = Some(Preconditions { uid, resource_version: None });
        let params = DeleteParams { preconditions, ..DeleteParams::default() };
        ignore_missing(api.delete(name, &params).await).during(|| format!("delete HotkeyReservation {name}"))
    }
}

/// The message of an error that persists until somebody changes the spec or the cluster's rules.
pub(crate) fn refusal(error: &Error) -> Option<String> {
    match error {
        Error::Api { operation, source: kube::Error::Api(status) } if is_lasting(status) => {
            Some(format!("cannot {operation}: {}", status.message))
        }
        Error::OwnedByAnother { .. } => Some(error.to_string()),
        _ => None,
    }
}

/// Treats "not found" and a failed precondition as success: the object that was meant is gone.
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

/// Parameters of an apply. It refuses unknown fields in any case. To validate them too, the API server would parse the patch twice.
pub(crate) fn params(manager: &str) -> PatchParams {
    PatchParams { field_validation: Some(ValidationDirective::Ignore), ..PatchParams::apply(manager).force() }
}
