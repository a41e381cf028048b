//! Tests a Network's status and network file while its netuid is reused.

use std::sync::Arc;
use std::time::Duration;

use crds::v1alpha1::{Network, conditions};
use jiff::Timestamp;
use serde_json::{Value, json};
use sidecar_metagraph::fake::FakeChain;
use sidecar_util::NetUid;
use sidecar_util::group::Observation;

use super::observe::ObservedNetwork;
use super::{file, status};
use crate::fixtures::{GENESIS, metagraph, network};
use crate::probes::chains::Chains;

/// Updates the status, and returns the reason of `ChainSynced` and the registration block in the network file.
async fn reconcile(chains: &Chains, network: &mut Network) -> (String, Option<Value>) {
    chains.follow(network);
    // The clock is paused, so this ends after the querier has done its work.
    tokio::time::sleep(Duration::from_secs(2)).await;
    let (chain, group) = (chains.state(network), Observation::default());
    let observed = ObservedNetwork { chain, members: Vec::new(), validators: 0, miners: 0, group };
    let status = status::network_status(network, &observed, None, Timestamp::UNIX_EPOCH);
    let synced = status.conditions.iter().find(|condition| condition.type_ == conditions::CHAIN_SYNCED).unwrap();
    let reason = synced.reason.clone();
    network.status = Some(status);
    (reason, json!(file::file(network, None)).get("subnet_registered_at").cloned())
}

#[tokio::test(start_paused = true)]
async fn a_reused_netuid_is_a_problem_until_the_spec_accepts_it() {
    let chain = FakeChain::new(NetUid(1), metagraph(&[(1, 1000)]).neurons).with_genesis(GENESIS.parse().unwrap());
    let start_operator = || Chains::new(Arc::new(chain.clone()), Arc::new(|_, _| {}));
    let (chains, mut network) = (start_operator(), network());
    assert_eq!(
        reconcile(&chains, &mut network).await,
        ("AsExpected".into(), None),
        "sidecars remember their subnet themselves"
    );

    chain.replace_subnet(metagraph(&[(2, 1000)]).neurons);
    // The operator reads every fifteenth block.
    for _ in 0..15 {
        chain.advance();
    }
    let replaced = ("SubnetReplaced".into(), Some(json!(0)));
    assert_eq!(reconcile(&chains, &mut network).await, replaced);
    let chains = start_operator();
    assert_eq!(reconcile(&chains, &mut network).await, replaced);
    network.spec.chain.subnet_registered_at = Some(22);
    assert_eq!(reconcile(&chains, &mut network).await, replaced, "a mistyped block does not reach the sidecars");

    network.spec.chain.subnet_registered_at = Some(2);
    assert_eq!(reconcile(&chains, &mut network).await, ("AsExpected".into(), Some(json!(2))));
    network.spec.chain.subnet_registered_at = None;
    assert_eq!(reconcile(&chains, &mut network).await, ("AsExpected".into(), None));
}
