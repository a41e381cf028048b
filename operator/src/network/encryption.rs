//! Computes the `EndpointsEncrypted` condition.

use crds::v1alpha1::Network;
use sidecar_util::Endpoint;
use sidecar_util::config::PUBLIC_CHAINS;

use crate::model::conditions::Verdict;
use crate::model::genesis::genesis;
use crate::probes::gateways::Gateways;

/// Reason: a sidecar can use an endpoint without TLS.
const PLAIN_ENDPOINT: &str = "PlainEndpoint";

/// Checks that all endpoints given to the sidecars use TLS, unless the chain is local. `is_default` means that the
/// endpoints come from the chart values.
pub(super) fn endpoints_encrypted(network: &Network, is_default: bool, gateways: &Gateways) -> Verdict {
    let chain = &network.spec.chain;
    let urls = chain.endpoints.iter().chain(&chain.archive_endpoints);
    let Some(plain) = urls.map(|url| Endpoint::from(url.as_str())).find(|endpoint| !endpoint.has_tls()) else {
        return Verdict::yes("the sidecars reach each endpoint over TLS");
    };
    let is_public = genesis(network).is_some_and(|genesis| PUBLIC_CHAINS.contains(&genesis));
    if network.spec.allows_private_addresses() && !is_public {
        return Verdict::yes("the chain is local, so its endpoints need no TLS");
    }
    let fix = match gateways.lack_of_key(&plain) {
        Some(cause) => cause,
        None if chain.archive_endpoints.iter().any(|url| url == plain.url()) => {
            "give it a wss:// address, or remove it from chain.archiveEndpoints".into()
        }
        None if is_default => {
            "give it a wss:// address, or move it from gateway.endpoints to gateway.endpointsSecret".into()
        }
        None => {
            "give it a wss:// address, or move it from chain.endpoints to the chart's gateway.endpointsSecret".into()
        }
    };
    let message = format!(
        "the sidecars can reach `{plain}` without TLS, \
         so another container in their pod could impersonate the chain endpoint and get any call signed: {fix}"
    );
    Verdict::no(PLAIN_ENDPOINT, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(endpoints: &[&str], edit: impl FnOnce(&mut Network)) -> Verdict {
        let mut network = crate::fixtures::network();
        network.spec.allow_private_addresses = false;
        network.spec.chain.endpoints = endpoints.iter().map(|url| (*url).to_owned()).collect();
        edit(&mut network);
        endpoints_encrypted(&network, true, &Gateways::default())
    }

    #[test]
    fn each_plain_endpoint_counts_unless_the_chain_is_local() {
        assert!(verdict(&["ws://gateway:9944#id=a", "wss://public"], |_| {}).holds());
        let fallback = verdict(&["ws://gateway:9944#id=a", "ws://node:9944/marker-key"], |_| {});
        assert_eq!(fallback.reason, PLAIN_ENDPOINT);
        assert!(fallback.message.contains("`ws://node:9944`") && fallback.message.contains("endpointsSecret"));
        let archive =
            verdict(&["wss://public"], |network| network.spec.chain.archive_endpoints = vec!["ws://a".into()]);
        assert!(archive.message.contains("archiveEndpoints"), "{archive:?}");

        assert!(verdict(&["ws://node"], |network| network.spec.allow_private_addresses = true).holds());
        let public = verdict(&["ws://node"], |network| {
            network.spec.allow_private_addresses = true;
            network.status = None;
            network.spec.chain.genesis_hash = Some(PUBLIC_CHAINS[0].into());
        });
        assert_eq!(public.reason, PLAIN_ENDPOINT);
    }
}
