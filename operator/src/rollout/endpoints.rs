//! Tracks the chain endpoints that a Network's workloads use. They lag behind the spec until the new endpoints have
//! responded.
//!
//! An endpoint URL can contain an API key, so the status only stores a hash of the list. After a restart, the operator
//! reads the list from the Network's ConfigMap, and uses the hash to verify that nobody has edited it.

use std::collections::HashMap;

use crds::v1alpha1::Network;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{Api, Client, ResourceExt as _};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sidecar_util::Endpoint;

use crate::cluster::caches::Caches;
use crate::error::{ApiContext as _, Error};
use crate::resources::config_map;
use crate::resources::pod::hash;

/// Maximum number of chain endpoints in a list, as in the Network schema.
const ENDPOINTS_MAX: usize = 8;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EndpointList {
    pub(crate) urls: Vec<String>,
    /// Whether the Network does not specify any endpoints. Programs then reach the chain through their sidecar.
    pub(crate) is_default: bool,
}

impl EndpointList {
    pub(crate) fn of_spec(network: &Network, default: &[String]) -> Self {
        let named = &network.spec.chain.endpoints;
        Self { urls: if named.is_empty() { default.to_vec() } else { named.clone() }, is_default: named.is_empty() }
    }

    pub(crate) fn hash(&self) -> String {
        hash(json!([self.urls, self.is_default]))
    }

    /// Returns the list to use after the endpoints of `wanted` have been probed. `silent` lists those that did not
    /// respond. While there are any, the current endpoints are kept, up to `ENDPOINTS_MAX` in total.
    pub(crate) fn next(&self, wanted: &Self, silent: &[String]) -> Self {
        if silent.is_empty() {
            return wanted.clone();
        }
        let usable: Vec<&String> = wanted.urls.iter().filter(|url| !silent.contains(url)).collect();
        if usable.iter().all(|url| self.urls.contains(url)) {
            return self.clone();
        }
        let kept = self.urls.iter().filter(|url| !wanted.urls.contains(url));
        Self { urls: usable.into_iter().chain(kept).take(ENDPOINTS_MAX).cloned().collect(), ..wanted.clone() }
    }
}

/// The endpoint list that each Network currently uses.
#[derive(Default)]
pub(crate) struct Endpoints(Mutex<HashMap<String, EndpointList>>);

impl Endpoints {
    pub(crate) fn put(&self, network: &str, list: EndpointList) {
        self.0.lock().insert(network.to_owned(), list);
    }

    pub(crate) fn forget(&self, network: &str) {
        self.0.lock().remove(network);
    }

    /// Returns the chain endpoints that a Network's workloads currently use: the list whose hash is recorded in the
    /// Network's status, or `wanted` if that list cannot be found.
    ///
    /// The list is looked for in this order:
    ///
    /// 1. `wanted` itself.
    /// 2. The list in memory.
    /// 3. The Network's ConfigMap in each namespace.
    pub(crate) async fn in_force(
        &self,
        (client, caches): (&Client, &Caches),
        network: &Network,
        wanted: EndpointList,
    ) -> Result<EndpointList, Error> {
        let recorded = network.status.as_ref().and_then(|status| status.chain.as_ref()?.endpoints_hash.clone());
        let Some(recorded) = recorded else { return Ok(wanted) };
        if wanted.hash() == recorded {
            return Ok(wanted);
        }

        if let Some(known) = self.0.lock().get(&network.name_any())
            && known.hash() == recorded
        {
            return Ok(known.clone());
        }

        let name = config_map::name(&network.name_any());
        for namespace in caches.config_maps.namespaces_with(&name) {
            let api: Api<ConfigMap> = Api::namespaced(client.clone(), &namespace);
            let found = api.get_opt(&name).await.during(|| format!("get ConfigMap {namespace}/{name}"))?;
            let urls = found.as_ref().and_then(urls_in).unwrap_or_default();
            if let Some(list) = list_with_hash(urls, &recorded) {
                return Ok(list);
            }
        }
        Ok(wanted)
    }
}

/// Rebuilds the list with the `recorded` hash from the URLs in a ConfigMap. Returns `None` if the URLs do not match it.
fn list_with_hash(urls: Vec<String>, recorded: &str) -> Option<EndpointList> {
    // URLs in the file can also contain the gateway key id, which is not part of the hashed list.
    let without_id = urls.iter().map(|url| Endpoint::from(url.as_str()).with_key_id(None).url().into()).collect();
    for urls in [without_id, urls] {
        for is_default in [false, true] {
            let list = EndpointList { urls: urls.clone(), is_default };
            if list.hash() == recorded {
                return Some(list);
            }
        }
    }
    None
}

fn urls_in(config_map: &ConfigMap) -> Option<Vec<String>> {
    let mut file: Value = serde_json::from_str(config_map.data.as_ref()?.get(config_map::FILE)?).ok()?;
    serde_json::from_value(file.get_mut("endpoints")?.take()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_endpoint_is_taken_away_while_a_new_one_is_silent() {
        let list = |urls: &str| EndpointList { urls: urls.split(' ').map(Into::into).collect(), is_default: false };
        let after = |wanted: &str, silent: &[String]| list("a b").next(&list(wanted), silent).urls.join(" ");
        assert_eq!(after("c b", &[]), "c b");
        assert_eq!(after("typo", &["typo".into()]), "a b");
        assert_eq!(after("typo b", &["typo".into()]), "a b", "programs that read the first one do not restart");
        assert_eq!(after("typo c", &["typo".into()]), "c a b");
    }
}
