//! Tests that reads return the same results as the subtensor node, with few calls to the endpoint.

use futures::future::join_all;
use reqwest::Method;
use serde_json::json;

use crate::lab::{Chain, NUMBER, distinct_key, next};

#[tokio::test]
async fn results_and_errors_are_those_of_the_node() {
    let chain = Chain::start().await;
    chain.blocks(70).await;
    let gateway = chain.gateway().await;
    let (direct, client) = (chain.server.client().await, gateway.client().await);
    let old = direct.call("chain_getBlockHash", json!([3])).await;
    let unknown = format!("0x{}", "11".repeat(32));
    for (method, params) in [
        ("chain_getHead", json!([])),
        ("chain_getFinalizedHead", json!([])),
        ("chain_getBlockHash", json!([0])),
        ("chain_getBlockHash", json!([3])),
        ("chain_getBlockHash", json!(["0x45"])),
        ("chain_getBlockHash", json!([71])),
        ("chain_getBlockHash", json!([[1, 2]])),
        ("chain_getHeader", json!([null])),
        ("chain_getHeader", json!([unknown])),
        ("chain_getBlock", json!([old])),
        ("state_getStorage", json!([NUMBER])),
        ("state_getStorageAt", json!([NUMBER, old])),
        ("state_getStorage", json!([NUMBER, unknown])),
        ("state_getKeysPaged", json!(["0x26", 3])),
        ("state_queryStorageAt", json!([[NUMBER]])),
        ("state_call", json!(["No_function", "0x"])),
        ("system_properties", json!([])),
        ("account_nextIndex", json!(["no account"])),
    ] {
        let expected = direct.try_call(method, params.clone()).await;
        assert_eq!(client.try_call(method, params.clone()).await, expected, "{method} {params}");
    }
    let batch = json!([{"jsonrpc": "2.0", "id": 1, "method": "chain_getBlockHash", "params": [3]}]);
    assert_eq!(gateway.post(&batch).await[0]["result"], old);
    let named = json!([{"jsonrpc": "2.0", "id": 1, "method": "chain_getBlockHash", "params": {"hash": 3}}]);
    assert_eq!(gateway.post(&named).await[0]["result"], old);
    assert_eq!(chain.server.post(&named).await[0]["result"], old);
}

#[tokio::test]
async fn an_error_for_the_block_that_the_gateway_chose_does_not_reach_the_client() {
    let chain = Chain::start().await;
    chain.blocks(1).await;
    let client = chain.gateway().await.client().await;
    let best = client.call("chain_getHead", json!([])).await;
    chain.fault(json!({"kind": "reject", "code": 4003, "containing": best})).await;
    assert_eq!(client.call("state_getStorage", json!([NUMBER])).await, "0x01000000");
    assert_eq!(client.try_call("state_getStorage", json!([NUMBER, best])).await.unwrap_err().code(), 4003);
}

#[tokio::test]
async fn heads_cost_no_call() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    let mut best = client.subscribe("chain_subscribeNewHeads", json!([])).await;
    let mut finalized = client.subscribe("chain_subscribeFinalizedHeads", json!([])).await;
    chain.blocks(5).await;
    while next(&mut best).await["number"] != "0x5" {}
    while next(&mut finalized).await["number"] != "0x3" {}

    let hash = client.call("chain_getBlockHash", json!([3])).await;
    assert_eq!(client.call("chain_getFinalizedHead", json!([])).await, hash);
    assert_eq!(client.call("chain_getHeader", json!([hash])).await["number"], "0x3");
    assert_eq!(chain.calls("chain_subscribe").await, 2);
    assert_eq!(chain.calls("chain_getHeader").await, 0);
    assert_eq!(chain.calls("chain_getBlockHash").await, 1, "only the genesis hash is read");
}

#[tokio::test]
async fn equal_reads_cost_one_call_for_each_block() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let clients = join_all((1..=10).map(|host| gateway.client_at(host))).await;
    chain.fault(json!({"kind": "slow", "delay_ms": 300, "methods": ["state_"]})).await;
    for block in 1..=2 {
        chain.blocks(1).await;
        gateway.wait_for_block(block).await;
        for _merged_and_then_cached in 0..2 {
            let values = join_all(clients.iter().map(|client| client.call("state_getStorage", json!([NUMBER])))).await;
            assert_eq!(values, vec![json!(format!("0x0{block}000000")); 10]);
        }
        assert_eq!(chain.calls("state_getStorage").await, block);
    }
}

#[tokio::test]
async fn metadata_is_read_once_for_each_runtime() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    let mut versions = client.subscribe("state_subscribeRuntimeVersion", json!([])).await;
    let old_version = next(&mut versions).await;
    chain.blocks(2).await;
    chain.admin(Method::POST, "/upgrade", json!({})).await;
    chain.blocks(1).await;
    gateway.wait_for_block(4).await;

    let mut metadata = Vec::new();
    for number in 1..=4 {
        let hash = client.call("chain_getBlockHash", json!([number])).await;
        metadata.push(client.call("state_getMetadata", json!([hash])).await);
    }
    assert!(metadata[0] == metadata[1] && metadata[1] != metadata[2] && metadata[2] == metadata[3]);
    assert_eq!(chain.calls("state_getMetadata").await, 2);
    assert!(next(&mut versions).await["specVersion"].as_u64() > old_version["specVersion"].as_u64());
}

#[tokio::test]
async fn a_reorganisation_changes_the_hashes_of_numbers() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let (direct, client) = (chain.server.client().await, gateway.client().await);
    chain.blocks(5).await;
    gateway.wait_for_block(5).await;
    let replaced = client.call("chain_getBlockHash", json!([5])).await;
    chain.admin(Method::POST, "/reorg", json!({"blocks": 2})).await;
    gateway.wait_for_block(6).await;
    for number in 3..=6 {
        let hash = client.call("chain_getBlockHash", json!([number])).await;
        assert_eq!(hash, direct.call("chain_getBlockHash", json!([number])).await);
        assert_ne!(hash, replaced);
    }
}

#[tokio::test]
async fn a_storage_subscription_gets_the_values_and_then_the_changes() {
    let chain = Chain::start().await;
    chain.blocks(1).await;
    let client = chain.gateway().await.client().await;
    let mut storage = client.subscribe("state_subscribeStorage", json!([[NUMBER, "0x00"]])).await;
    assert_eq!(next(&mut storage).await["changes"], json!([[NUMBER, "0x01000000"], ["0x00", null]]));
    chain.blocks(1).await;
    assert_eq!(next(&mut storage).await["changes"], json!([[NUMBER, "0x02000000"]]));
}

#[tokio::test]
async fn the_cache_keeps_its_limit() {
    let chain = Chain::start().await;
    let gateway = chain.gateway_with(|config| config.cache_bytes = 8000).await;
    let client = gateway.client().await;
    for number in (0..100).chain([99, 0]) {
        client.call("state_getStorage", distinct_key(number)).await;
    }
    assert!((1..=8000).contains(&gateway.metric(&["cache_bytes"]).await));
    assert_eq!(chain.calls("state_getStorage").await, 101, "only the old key is read again");
}

#[tokio::test]
async fn only_legacy_methods_are_offered() {
    let chain = Chain::start().await;
    let client = chain.gateway().await.client().await;
    let offered = client.call("rpc_methods", json!([])).await.to_string();
    assert!(offered.contains("account_nextIndex") && !offered.contains("_v1_"), "{offered}");
    for method in ["chainHead_v1_follow", "author_rotateKeys"] {
        assert_eq!(client.try_call(method, json!([])).await.unwrap_err().code(), -32601);
    }
}
