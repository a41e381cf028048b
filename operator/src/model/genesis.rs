//! Identifies a Network's chain and subnet, from its spec or from the values recorded in its status.

use crds::v1alpha1::Network;
use sidecar_metagraph::Registration;
use sidecar_util::NetUid;

/// Returns the genesis hash of the Network's chain. The hash that an endpoint has reported takes priority over the one
/// in the spec: the names of reservations and Leases depend on the hash, so a typo would otherwise stop all signing.
pub(crate) fn genesis(network: &Network) -> Option<&str> {
    confirmed_genesis(network).or(network.spec.chain.genesis_hash.as_deref())
}

/// Returns the genesis hash that an endpoint has reported.
pub(crate) fn confirmed_genesis(network: &Network) -> Option<&str> {
    network.status.as_ref()?.chain.as_ref()?.genesis_hash.as_deref()
}

/// Returns the genesis hash that an endpoint must have.
pub(crate) fn expected_genesis(network: &Network) -> Option<&str> {
    network.spec.chain.genesis_hash.as_deref().or_else(|| confirmed_genesis(network))
}

/// Returns the identity of the subnet that the Network has used so far: its chain, its netuid and the block in which it
/// was registered. `None` until the status records them.
pub(crate) fn confirmed_registration(network: &Network) -> Option<Registration> {
    Some(Registration {
        genesis_hash: confirmed_genesis(network)?.parse().ok()?,
        netuid: NetUid(network.spec.netuid),
        block: network.status.as_ref()?.chain.as_ref()?.subnet_registered_at?,
    })
}
