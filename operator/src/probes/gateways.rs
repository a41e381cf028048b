//! Manages the TLS key of the chart's gateways.
//!
//! The sidecar relies on its chain endpoint to tell it what a call means, and the user's container can change what a
//! hostname resolves to in its pod. To authenticate the gateways, the operator creates a key in a Secret that they
//! mount, and adds the key's ID to their addresses in each network file.
//!
//! If the Secret is lost, the gateways keep the old key until the kubelet has mounted the new one. The addresses
//! therefore only change once a gateway has proved that it holds the new key.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::Patch;
use kube::{Api, Client, ResourceExt as _};
use parking_lot::Mutex;
use sidecar_transport::identity::{Identity, KeyId};
use sidecar_transport::try_handshake;
use sidecar_util::Endpoint;

use crate::args::Args;
use crate::cluster::writes::{self, refusal};
use crate::error::{ApiContext as _, Error, chain};
use crate::model::labels;

/// The Secret's type and file name. They must match the chart's admission policy and gateways.
const TYPE: &str = "mycelium.network/gateway-identity";
const FILE: &str = "identity.pem";

/// Annotation on the Secret that stores the key's ID, once a gateway has proved that it holds the key.
const PROVED: &str = "mycelium.network/proved-id";

/// Interval between reads of the gateways' Secret until a gateway has proved that it holds the TLS key.
const INTERVAL_UNPROVED: Duration = Duration::from_secs(3);
/// Interval between reads of the gateways' Secret once a gateway has proved that it holds the TLS key.
const INTERVAL: Duration = Duration::from_secs(30);

/// Handshake timeout. No Network is reconciled until the first handshakes have finished.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(2);

/// How the operator and the sidecars connect to the gateways.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum GatewayKey {
    /// The Secret has not been read yet. Writing a network file in this state could disable TLS for running sidecars.
    #[default]
    Unknown,
    /// The gateways are only reached over TLS, and must hold the key with this ID.
    Known(KeyId),
    /// The gateways are reached without TLS. The message explains why, and how to fix it.
    Missing(String),
}

/// The chain gateways that the Helm chart deploys, with the state of their TLS key.
#[derive(Default)]
pub(crate) struct Gateways {
    endpoints: Vec<Endpoint>,
    namespace: String,
    /// Name of the Secret with the gateways' TLS key, or `None` if the chart has no gateway.
    secret: Option<String>,
    key: Mutex<GatewayKey>,
}

impl Gateways {
    pub(crate) fn new(args: &Args) -> Self {
        Self {
            endpoints: args.gateways.iter().map(|url| url.as_str().into()).collect(),
            namespace: args.lease_namespace.clone(),
            secret: args.gateway_secret.clone(),
            key: Mutex::default(),
        }
    }

    /// Returns whether the gateways' TLS key has yet to be read, in which case the result of [`Self::secure`] must not
    /// be used yet.
    pub(crate) fn is_key_unknown(&self) -> bool {
        self.secret.is_some() && *self.key.lock() == GatewayKey::Unknown
    }

    /// Returns why `endpoint` is used without TLS, or `None` if it is not a gateway or the gateways' key is not
    /// missing.
    pub(crate) fn lack_of_key(&self, endpoint: &Endpoint) -> Option<String> {
        match &*self.key.lock() {
            GatewayKey::Missing(cause) if self.contains(endpoint) => Some(cause.clone()),
            _ => None,
        }
    }

    /// Returns `urls` with the ID of the TLS key added to each gateway URL, which makes clients use TLS. The URLs are
    /// unchanged unless the key is known.
    pub(crate) fn secure(&self, urls: &[String]) -> Vec<String> {
        let GatewayKey::Known(id) = *self.key.lock() else { return urls.to_vec() };
        let secure = |url: &String| {
            let endpoint = Endpoint::from(url.as_str());
            if self.contains(&endpoint) {
                endpoint.with_key_id(Some(&id.to_string())).url().into()
            } else {
                url.clone()
            }
        };
        urls.iter().map(secure).collect()
    }

    /// Returns whether an endpoint is one of the gateways. A Network can specify a gateway itself, so this accepts
    /// every DNS name of the Service that works across namespaces.
    fn contains(&self, endpoint: &Endpoint) -> bool {
        let short = |endpoint: &Endpoint| {
            endpoint.to_string().to_ascii_lowercase().replace(".svc.cluster.local:", ":").replace(".svc:", ":")
        };
        self.endpoints.iter().any(|gateway| short(gateway) == short(endpoint))
    }

    /// Maintains the Secret, and calls `on_change` whenever the gateways' addresses change.
    pub(crate) async fn run(&self, client: &Client, on_change: impl Fn()) -> Infallible {
        let Some(name) = &self.secret else { std::future::pending().await };
        let secrets = Api::namespaced(client.clone(), &self.namespace);
        loop {
            let before = self.key.lock().clone();
            let is_proved = self.round(&secrets, name).await;
            let key = self.key.lock().clone();
            if key != before {
                tracing::info!(?key, "the key of the gateways has changed");
                on_change();
            }
            tokio::time::sleep(if is_proved { INTERVAL } else { INTERVAL_UNPROVED }).await;
        }
    }

    /// Reads or creates the Secret, and updates the state of the TLS key. Returns whether a gateway has proved that it
    /// holds the key.
    async fn round(&self, secrets: &Api<Secret>, name: &str) -> bool {
        let error = match self.check(secrets, name).await {
            Ok(is_proved) => return is_proved,
            Err(error) => error,
        };
        tracing::warn!(error = chain(&error), "cannot keep the key of the gateways");
        // Keep a key that is already in use. If no key is known and the error is permanent, fall back to plain text,
        // which is better than not setting weights.
        if let Some(refusal) = refusal(&error)
            && self.is_key_unknown()
        {
            let cause = format!("the gateway has no key: {refusal}: grant the operator the permissions in the chart");
            *self.key.lock() = GatewayKey::Missing(cause);
        }
        false
    }

    async fn check(&self, secrets: &Api<Secret>, name: &str) -> Result<bool, Error> {
        let stored = secrets.get_opt(name).await.during(|| format!("get Secret {}/{name}", self.namespace))?;
        let secret = if let Some(secret) = stored.filter(|secret| key_in(secret).is_some()) {
            secret
        } else {
            let pem = Identity::generate().expect("the operating system has random numbers");
            self.write(secrets, name, pem, None).await?
        };
        let Some((pem, id)) = key_in(&secret) else { return Ok(false) };
        if secret.annotations().get(PROVED) == Some(&id.to_string()) {
            *self.key.lock() = GatewayKey::Known(id);
            return Ok(true);
        }
        let is_proved = join_all(self.endpoints.iter().map(|gateway| has_key(gateway, id))).await.contains(&true);
        if is_proved || self.is_key_unknown() {
            *self.key.lock() = GatewayKey::Known(id);
        }
        if is_proved {
            self.write(secrets, name, pem, Some(id)).await?;
        }
        Ok(is_proved)
    }

    async fn write(
        &self,
        secrets: &Api<Secret>,
        name: &str,
        pem: String,
        proved: Option<KeyId>,
    ) -> Result<Secret, Error> {
        let annotations = proved.map(|id| BTreeMap::from([(PROVED.to_owned(), id.to_string())]));
        let secret = Secret {
            metadata: ObjectMeta { name: Some(name.into()), annotations, ..ObjectMeta::default() },
            type_: Some(TYPE.into()),
            data: Some(BTreeMap::from([(FILE.into(), ByteString(pem.into_bytes()))])),
            ..Secret::default()
        };
        let written = secrets.patch(name, &writes::params(labels::FIELD_MANAGER), &Patch::Apply(secret)).await;
        written.during(|| format!("write Secret {}/{name}", self.namespace))
    }
}

fn key_in(secret: &Secret) -> Option<(String, KeyId)> {
    let pem = String::from_utf8(secret.data.as_ref()?.get(FILE)?.0.clone()).ok()?;
    let id = Identity::from_pem(&pem).ok()?.id;
    Some((pem, id))
}

/// Returns whether the gateway proves that it holds the key. It cannot while it is down, or before the kubelet has
/// mounted the key.
async fn has_key(gateway: &Endpoint, id: KeyId) -> bool {
    let endpoint = gateway.with_key_id(Some(&id.to_string()));
    matches!(tokio::time::timeout(HANDSHAKE_DEADLINE, try_handshake(&endpoint)).await, Ok(Ok(())))
}
