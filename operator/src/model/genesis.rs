//! Which chain and which subnet a Network uses: those in its spec, or those that its status has recorded.

use crds::v1alpha1::Network;
use sidecar_metagraph::Registration;
use sidecar_util::NetUid;

/// The genesis of the chain that the Network uses. A hash in the spec counts when a chain has confirmed it: names of
/// reservations and Leases contain the genesis, so a mistyped one would stop all signing.
pub(crate) fn genesis(network: &Network) -> Option<&str> {
    confirmed_genesis(network).or(network.spec.chain.genesis_hash.as_deref())
}

/// The genesis that an endpoint has reported.
pub(crate) fn confirmed_genesis(network: &Network) -> Option<&str> {
    network.status.as_ref()?.chain.as_ref()?.genesis_hash.as_deref()
}

/// The genesis that an endpoint must have.
pub(crate) fn expected_genesis(network: &Network) -> Option<&str> {
    network.spec.chain.genesis_hash.as_deref().or_else(|| confirmed_genesis(network))
}

/// The subnet that the Network has used so far.
pub(crate) fn confirmed_registration(network: &Network) -> Option<Registration> {
    Some(Registration {
        genesis_hash: confirmed_genesis(network)?.parse().ok()?,
        netuid: NetUid(network.spec.netuid),
        block: network.status.as_ref()?.chain.as_ref()?.subnet_registered_at?,
    })
}
