//! Tests that storage reads are batched while they wait for the budget, and return the same values and errors as
//! unbatched reads.

use futures::future::join_all;
use serde_json::{Value, json};

use crate::lab::{Chain, Client, NUMBER, Server, distinct_key, until};

/// Keys of `SubtensorModule.Tempo` and `NetworksAdded`, without the netuid.
const TEMPO: &str = "0x658faa385070e074c85bf6b568cf05557641384bb339f3758acddfd7053d3317";
const NETWORKS_ADDED: &str = "0x658faa385070e074c85bf6b568cf05550e30450fc4d507a846032a7fa65d9a43";

type Call = (&'static str, Value);

/// Starts a chain at block 3, and a gateway without a rate limit.
async fn start() -> (Chain, Server) {
    let chain = Chain::start().await;
    chain.blocks(3).await;
    let gateway = chain.gateway().await;
    (chain, gateway)
}

/// Makes the endpoint demand a pause, during which the next reads are queued.
async fn pause(chain: &Chain, gateway: Server) {
    let before = gateway.metric(&["upstream_refusals"]).await;
    chain.fault(json!({"kind": "rate_limit", "per_second": 0, "retry_after": 3, "times": 1})).await;
    let client = gateway.client_at(200).await;
    tokio::spawn(async move { client.call("system_health", json!([])).await });
    until("the pause", async || gateway.metric(&["upstream_refusals"]).await > before).await;
}

/// Makes each call from a separate address while the budget is short, and compares the answers with the subtensor
/// node's.
async fn compare(chain: &Chain, gateway: Server, calls: &[Call], fault: Option<Value>) {
    let clients: Vec<Client> = join_all((1..).zip(calls).map(|(host, _)| gateway.client_at(host))).await;
    pause(chain, gateway).await;
    if let Some(fault) = fault {
        chain.fault(fault).await;
    }
    let answers = clients.iter().zip(calls).map(|(client, (method, params))| client.try_call(method, params.clone()));
    let answers = join_all(answers).await;
    let direct = chain.server.client().await;
    for ((method, params), answer) in calls.iter().zip(answers) {
        assert_eq!(answer, direct.try_call(method, params.clone()).await, "{method} {params}");
    }
}

fn single_reads(count: u32) -> Vec<Call> {
    (1..count).map(distinct_key).chain([json!([NUMBER])]).map(|params| ("state_getStorage", params)).collect()
}

async fn calls(gateway: Server) -> [u64; 2] {
    let count = async |method| gateway.metric(&["upstream_calls", method]).await;
    [count("state_getStorage").await, count("state_queryStorageAt").await]
}

#[tokio::test]
async fn reads_that_do_not_wait_are_sent_unchanged() {
    let (_chain, gateway) = start().await;
    let client = gateway.client().await;
    join_all(single_reads(20).into_iter().map(|(method, params)| client.call(method, params))).await;
    client.call("state_getStorage", json!([format!("{TEMPO}0100")])).await;
    assert_eq!(calls(gateway).await, [21, 0]);
}

#[tokio::test]
async fn waiting_reads_cost_one_call_for_each_block() {
    let (chain, gateway) = start().await;
    let old = gateway.client().await.call("chain_getBlockHash", json!([2])).await;
    let best = gateway.client().await.call("chain_getHead", json!([])).await;
    let mut reads = single_reads(20);
    reads.extend([
        ("state_getStorageAt", json!([NUMBER, best])),
        ("state_queryStorageAt", json!([["0xff", NUMBER, "0xfe"]])),
        ("state_getStorage", json!([NUMBER, old])),
        ("state_queryStorageAt", json!([["0xff", NUMBER], old])),
    ]);
    compare(&chain, gateway, &reads, None).await;
    assert_eq!(calls(gateway).await, [0, 2]);
}

#[tokio::test]
async fn the_next_keys_of_a_client_come_with_its_first_one() {
    let (chain, gateway) = start().await;
    let (client, direct) = (gateway.client().await, chain.server.client().await);
    assert_eq!(client.call("state_getStorage", json!([NUMBER])).await, "0x03000000");
    chain.blocks(1).await;
    gateway.wait_for_block(4).await;
    pause(&chain, gateway).await;
    for key in [format!("{TEMPO}0100"), format!("{NETWORKS_ADDED}0100"), NUMBER.to_owned()] {
        let expected = direct.call("state_getStorage", json!([key])).await;
        assert_eq!(client.call("state_getStorage", json!([key])).await, expected, "{key}");
    }
    assert_eq!(calls(gateway).await, [1, 1]);

    chain.blocks(1).await;
    gateway.wait_for_block(5).await;
    assert_eq!(client.call("state_getStorage", json!([NUMBER])).await, "0x05000000");
}

#[tokio::test]
async fn a_bad_key_fails_only_its_own_read() {
    let (chain, gateway) = start().await;
    let mut reads = single_reads(2);
    reads.extend(["0xbadbad", "0xno"].map(|key| ("state_getStorage", json!([key, null]))));
    compare(&chain, gateway, &reads, Some(json!({"kind": "reject", "code": -32000, "containing": "0xbadbad"}))).await;
}

#[tokio::test]
async fn an_endpoint_without_the_method_gets_single_reads() {
    let (chain, gateway) = start().await;
    let fault = json!({"kind": "reject", "methods": ["state_queryStorageAt"]});
    compare(&chain, gateway, &single_reads(3), Some(fault)).await;
    gateway.client().await.call("state_getStorage", json!([format!("{TEMPO}0100")])).await;
    assert_eq!(calls(gateway).await, [4, 1]);
}

#[tokio::test]
async fn a_budget_for_storage_work_gets_smaller_calls() {
    let chain = Chain::start().await;
    let gateway = chain.gateway_with(|config| config.rate = Some(1.0)).await;
    let mut reads = single_reads(7);
    reads.push(("state_getStorage", json!([format!("{TEMPO}0100")])));
    // Only calls with up to four keys succeed. A read that obeyed the pause for a larger batch would never finish.
    let methods = ["state_queryStorageAt"];
    let fault =
        json!({"kind": "storage_limit", "methods": methods, "per_second": 1000, "burst": 4, "retry_after": 600});
    compare(&chain, gateway, &reads, Some(fault)).await;
    let too_large = gateway.metric(&["upstream_refusals"]).await - 1;
    let accepted = calls(gateway).await.iter().sum::<u64>() - too_large;
    assert!(too_large > 0 && accepted < 8, "{too_large} calls were too large, and {accepted} were accepted");
}
