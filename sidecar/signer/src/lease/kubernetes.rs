//! Stores the lease in a Kubernetes `Lease`. The API server ensures that a write only replaces the version that was
//! read.
//!
//! The timestamps in the `Lease` are only for people. They come from another host's wall clock, so they are never
//! compared.

use std::time::Duration;

use anyhow::Context;
use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{ObjectMeta, PostParams};
use kube::{Api, Client, Config};
use parking_lot::Mutex;
use sidecar_util::Hotkey;

use super::{LeaseRecord, LeaseStore, StoreError};
use crate::guard::{RELEASED, Rules};

/// The Lease annotation that stores the most recently signed extrinsics, as a JSON array.
const ATTEMPTS: &str = "mycelium.network/attempts";

/// The Lease annotation that stores the unfinished requests of the holder that released the lease.
const HANDOVER: &str = "mycelium.network/handover";

/// The Lease annotation that names an earlier holder that did not release the lease, and may still set weights.
const PREDECESSOR: &str = "mycelium.network/predecessor";

/// The Lease annotation that is present once a holder has signed a hash while the hotkey's account was empty.
const SIGNED_HASHES: &str = "mycelium.network/signed-hashes";

/// Label with the hotkey that the lease is for. The operator sets it.
const HOTKEY: &str = "mycelium.network/hotkey";

/// Timeout for each phase of a request. The guard limits the request as a whole.
const REQUEST_DEADLINE: Duration = Rules::KUBERNETES.deadline;

/// A lease in the API server.
pub(crate) struct KubernetesStore {
    leases: Api<Lease>,
    namespace: String,
    name: String,
    /// Hotkey of this sidecar.
    hotkey: Hotkey,
    /// The Lease as it was last read or written, cached so that a renewal needs only one request.
    last: Mutex<Option<Lease>>,
}

impl KubernetesStore {
    /// Creates a store for the named Lease, using the pod's service account.
    ///
    /// # Errors
    /// This process does not run in a pod, or its service account cannot be used.
    pub(crate) fn in_cluster(namespace: &str, name: &str, hotkey: Hotkey) -> anyhow::Result<Self> {
        let mut config = Config::incluster()
            .context("--lease: requires the service account of a pod; outside Kubernetes use --lease-file")?;
        config.connect_timeout = Some(REQUEST_DEADLINE);
        config.read_timeout = Some(REQUEST_DEADLINE);
        config.write_timeout = Some(REQUEST_DEADLINE);
        let client = Client::try_from(config).context("--lease: cannot create a client for the API server")?;
        Ok(Self::new(client, namespace, name, hotkey))
    }

    pub(crate) fn new(client: Client, namespace: &str, name: &str, hotkey: Hotkey) -> Self {
        let leases = Api::namespaced(client, namespace);
        Self { leases, namespace: namespace.to_owned(), name: name.to_owned(), hotkey, last: Mutex::default() }
    }

    fn failed(&self, verb: &str, error: &kube::Error) -> StoreError {
        let (namespace, name) = (&self.namespace, &self.name);
        let remedy = match error {
            kube::Error::Api(status) if matches!(status.code, 401 | 403) => {
                "allow the pod's service account to get and update the Lease, and to create it if it does not exist"
            }
            kube::Error::Api(status) if status.code == 404 => "create the namespace",
            _ => "check the connection to the API server",
        };
        let text = match error {
            kube::Error::Api(status) => format!("{} {}", status.code, status.message),
            // Include the causes, which explain why a connection failed.
            error => causes(error),
        };
        let message = format!("cannot {verb} Lease `{namespace}/{name}` ({text}): {remedy}");
        match error {
            kube::Error::Api(status) if matches!(status.code, 401 | 403 | 404) => StoreError::Failed(message),
            _ => StoreError::Unavailable(message),
        }
    }

    fn record(&self, lease: Lease) -> Result<LeaseRecord, StoreError> {
        // The hotkey's Secret can change between the creation of the pod and the start of its sidecar. If the hotkey
        // could use another hotkey's Lease as well as its own, two processes could sign with it.
        let label = lease.metadata.labels.as_ref().and_then(|all| all.get(HOTKEY));
        if let Some(other) = label.filter(|label| **label != self.hotkey.to_string()) {
            let (namespace, name, hotkey) = (&self.namespace, &self.name, self.hotkey);
            return Err(StoreError::Failed(format!(
                "Lease `{namespace}/{name}` is for hotkey {other}, but the hotkey of this sidecar is {hotkey}: restore the \
                 hotkey file and restart the sidecar"
            )));
        }
        *self.last.lock() = Some(lease.clone());
        let version = lease.metadata.resource_version.unwrap_or_default();
        if version.is_empty() {
            let (namespace, name) = (&self.namespace, &self.name);
            return Err(StoreError::Failed(format!("Lease `{namespace}/{name}` has no resourceVersion")));
        }
        let spec = lease.spec.unwrap_or_default();
        let attempts = lease.metadata.annotations.as_ref().and_then(|all| all.get(ATTEMPTS));
        let attempts = serde_json::from_str(attempts.map_or("[]", String::as_str)).map_err(|error| {
            let (namespace, name) = (&self.namespace, &self.name);
            let fix = "ensure that no other sidecar uses this Lease, then remove the annotation";
            StoreError::Failed(format!("Lease `{namespace}/{name}`: annotation {ATTEMPTS} is damaged ({error}): {fix}"))
        })?;
        let duration = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
        // The operator creates the Lease without `leaseTransitions`. Such a Lease can be acquired immediately.
        let fallback = if spec.lease_transitions.is_some() { Rules::KUBERNETES.duration } else { RELEASED };
        Ok(LeaseRecord {
            holder: spec.holder_identity.filter(|holder| !holder.is_empty()),
            duration: duration.map_or(fallback, Duration::from_secs),
            epoch: spec.lease_transitions.and_then(|count| u64::try_from(count).ok()).unwrap_or_default(),
            attempts,
            predecessor: lease.metadata.annotations.as_ref().and_then(|all| all.get(PREDECESSOR)).cloned(),
            has_signed_hashes: lease.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(SIGNED_HASHES)),
            handover: lease.metadata.annotations.and_then(|mut all| all.remove(HANDOVER)),
            version,
            alive: false,
        })
    }

    /// Builds the Lease for a record, preserving what others have written to it, such as labels and owner references.
    fn object(&self, record: &LeaseRecord, before: Option<Lease>) -> Lease {
        let mut lease = before.unwrap_or_else(|| Lease {
            metadata: ObjectMeta {
                name: Some(self.name.clone()),
                namespace: Some(self.namespace.clone()),
                ..ObjectMeta::default()
            },
            spec: None,
        });
        let now = MicroTime(Timestamp::now());
        let before = lease.spec.take().unwrap_or_default();
        let same_holder = before.holder_identity == record.holder;
        lease.spec = Some(LeaseSpec {
            acquire_time: if same_holder { before.acquire_time } else { Some(now.clone()) },
            holder_identity: Some(record.holder.clone().unwrap_or_default()),
            lease_duration_seconds: i32::try_from(record.duration.as_secs()).ok(),
            lease_transitions: i32::try_from(record.epoch).ok(),
            renew_time: Some(now),
            ..before
        });
        let attempts = serde_json::to_string(&record.attempts).expect("strings and numbers always serialize");
        let annotations = lease.metadata.annotations.get_or_insert_default();
        annotations.insert(ATTEMPTS.to_owned(), attempts);
        annotations.remove(PREDECESSOR);
        annotations.extend(record.predecessor.clone().map(|holder| (PREDECESSOR.to_owned(), holder)));
        if record.has_signed_hashes {
            annotations.insert(SIGNED_HASHES.to_owned(), "true".to_owned());
        }
        annotations.remove(HANDOVER);
        annotations.extend(record.handover.clone().map(|requests| (HANDOVER.to_owned(), requests)));
        lease
    }
}

/// Formats an error and its causes as one line. Some errors already include their causes.
fn causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

#[async_trait]
impl LeaseStore for KubernetesStore {
    async fn read(&self) -> Result<Option<LeaseRecord>, StoreError> {
        let found = self.leases.get_opt(&self.name).await.map_err(|error| self.failed("read", &error))?;
        found.map(|lease| self.record(lease)).transpose()
    }

    async fn write(&self, record: &LeaseRecord, over: Option<&str>) -> Result<LeaseRecord, StoreError> {
        let parameters = PostParams::default();
        let written = match over {
            None => self.leases.create(&parameters, &self.object(record, None)).await,
            Some(version) => {
                let last = self.last.lock().take();
                let found = last.filter(|lease| lease.metadata.resource_version.as_deref() == Some(version));
                let found = found.ok_or(StoreError::Conflict)?;
                self.leases.replace(&self.name, &parameters, &self.object(record, Some(found))).await
            }
        };
        match written {
            Ok(lease) => self.record(lease),
            // A 404 on replace means that the Lease was deleted, which is a conflict too. On create, the namespace is
            // missing.
            Err(kube::Error::Api(status)) if status.code == 409 || (status.code == 404 && over.is_some()) => {
                Err(StoreError::Conflict)
            }
            Err(error) => Err(self.failed(if over.is_some() { "renew" } else { "create" }, &error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[tokio::test]
    async fn released_leases_open_with_their_holder_and_attempts() {
        for sample in [
            include_str!("../../../../e2e/compatibility/b397633/cluster.json"),
            include_str!("../../../../e2e/compatibility/2f496c57/cluster.json"),
            include_str!("../../../../e2e/compatibility/70e15b6f/cluster.json"),
        ] {
            let objects: Value = serde_json::from_str(sample).unwrap();
            let lease = objects["items"].as_array().unwrap().iter().find(|object| object["kind"] == "Lease").unwrap();
            let hotkey = lease["metadata"]["labels"]["mycelium.network/hotkey"].as_str().unwrap().parse().unwrap();
            let unused = tower::service_fn(|_| {
                std::future::pending::<Result<http::Response<kube::client::Body>, kube::Error>>()
            });
            let store = KubernetesStore::new(Client::new(unused, "default"), "default", "signer", hotkey);

            let record = store.record(serde_json::from_value(lease.clone()).unwrap()).unwrap();
            let attempts: Value =
                serde_json::from_str(lease["metadata"]["annotations"][ATTEMPTS].as_str().unwrap()).unwrap();
            assert_eq!(serde_json::to_value(record.attempts).unwrap(), attempts);
            assert_eq!(record.holder.as_deref(), lease["spec"]["holderIdentity"].as_str());
        }
    }
}
