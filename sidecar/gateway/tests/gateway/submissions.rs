//! Tests that each submission reaches the subtensor node once, and that an account's signers take turns.

use std::time::{Duration, Instant};

use futures::future::join_all;
use serde_json::json;

use crate::lab::{Chain, account, config, next, start, until};

#[tokio::test]
async fn equal_bytes_get_the_present_answer_of_the_pool() {
    let chain = Chain::start().await;
    let client = chain.gateway().await.client().await;
    let params = json!([chain.remark(0).await]);
    chain.fault(json!({"kind": "pool_error", "code": 1010, "custom": 6, "times": 2})).await;
    for method in ["author_submitExtrinsic", "author_submitAndWatchExtrinsic"] {
        let error = client.try_call(method, params.clone()).await.unwrap_err();
        assert_eq!((error.code(), error.data().unwrap().get()), (1010, "\"Custom error: 6\""));
    }
    let mut statuses = client.subscribe("author_submitAndWatchExtrinsic", params.clone()).await;
    assert_eq!(client.try_call("author_submitExtrinsic", params).await.unwrap_err().code(), 1013);
    chain.blocks(3).await;

    let block = chain.server.client().await.call("chain_getBlockHash", json!([1])).await;
    assert_eq!(next(&mut statuses).await, "ready");
    assert_eq!(next(&mut statuses).await, json!({ "inBlock": block }));
    assert_eq!(client.call("chain_getBlockHash", json!([1])).await, block);
    assert_eq!(next(&mut statuses).await, json!({ "finalized": block }));
}

#[tokio::test]
async fn only_the_client_repeats_a_submission_without_an_answer() {
    let chain = Chain::start().await;
    let client = chain.gateway().await.client().await;
    let params = json!([chain.remark(0).await]);
    for method in ["author_submitExtrinsic", "author_submitAndWatchExtrinsic"] {
        chain.fault(json!({"kind": "drop", "methods": [method], "times": 1})).await;
        assert_eq!(client.try_call(method, params.clone()).await.unwrap_err().code(), -32091);
        assert_eq!(client.call("author_pendingExtrinsics", json!([])).await, json!([]));
    }
    client.call("author_submitExtrinsic", params.clone()).await;
    assert_eq!(client.call("author_pendingExtrinsics", json!([])).await, params);
}

#[tokio::test]
async fn an_endpoint_that_takes_no_submissions_keeps_the_reads() {
    let (read_only, other_chain, last) = (Chain::start().await, Chain::with_balance("7").await, Chain::start().await);
    let gateway = start(config(&[&read_only, &other_chain, &last].map(|chain| chain.server.url()))).await;
    gateway.wait_for_endpoint(read_only.server).await;
    let (client, first, second) = (gateway.client().await, last.remark(0).await, last.remark(1).await);

    read_only.fault(json!({"kind": "pool_error", "code": 1014, "times": 1})).await;
    assert_eq!(client.try_call("author_submitExtrinsic", json!([first])).await.unwrap_err().code(), 1014);
    read_only.fault(json!({"kind": "reject", "methods": ["author_"]})).await;
    client.call("author_submitExtrinsic", json!([first])).await;
    assert_eq!(next(&mut client.subscribe("author_submitAndWatchExtrinsic", json!([second])).await).await, "ready");
    assert_eq!(last.server.client().await.call("author_pendingExtrinsics", json!([])).await, json!([first, second]));
    assert_eq!(other_chain.calls("author_").await, 0);

    // The first endpoint may have forwarded the extrinsic before it returned its error.
    last.blocks(1).await;
    read_only.fault(json!({"kind": "reject", "methods": ["author_"], "code": -32603})).await;
    last.fault(json!({"kind": "pool_error", "code": 1010})).await;
    assert_eq!(client.try_call("author_submitExtrinsic", json!([first])).await.unwrap_err().code(), -32091);

    last.fault(json!({"kind": "reject", "methods": ["author_"]})).await;
    assert_eq!(client.try_call("author_submitExtrinsic", json!([first])).await.unwrap_err().code(), -32603);
    client.call("system_health", json!([])).await;
    assert_eq!(read_only.calls("system_health").await, 1);
}

#[tokio::test]
async fn a_watch_outlives_the_connection_to_the_endpoint() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    let mut statuses = client.subscribe("author_submitAndWatchExtrinsic", json!([chain.remark(0).await])).await;
    assert_eq!(next(&mut statuses).await, "ready");
    chain.fault(json!({"kind": "drop", "after_replies": 2})).await;
    until("the connection is lost", async || gateway.metric(&["endpoint_failures"]).await > 0).await;
    chain.admin(reqwest::Method::DELETE, "/faults", json!({})).await;
    chain.blocks(3).await;

    let block = chain.server.client().await.call("chain_getBlockHash", json!([1])).await;
    assert_eq!(next(&mut statuses).await, json!({ "inBlock": block }));
    assert_eq!(next(&mut statuses).await, json!({ "finalized": block }));
    assert_eq!(chain.calls("author_submit").await, 1);
}

#[tokio::test]
async fn signers_of_one_account_get_different_nonces() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let remarks = join_all((0..8).map(|nonce| chain.remark(nonce))).await;
    let sign = async |host| {
        let client = gateway.client_at(host).await;
        let nonce = client.call("account_nextIndex", json!([account()])).await.as_u64().unwrap();
        client.call("author_submitExtrinsic", json!([remarks[usize::try_from(nonce).unwrap()]])).await;
        nonce
    };
    let mut nonces = join_all([1, 1, 1, 1, 2, 3, 4, 5].map(sign)).await;
    nonces.sort_unstable();
    assert_eq!(nonces, [0, 1, 2, 3, 4, 5, 6, 7]);
}

#[tokio::test]
async fn a_turn_without_a_submission_expires() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let (idle, waiting) = (gateway.client().await, gateway.client().await);
    let started = Instant::now();
    idle.call("account_nextIndex", json!([account()])).await;
    assert_eq!(waiting.call("account_nextIndex", json!([account()])).await, 0);
    assert!(started.elapsed() >= Duration::from_secs(3));
}

#[tokio::test]
async fn a_sidecar_continues_the_turn_of_its_program() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let (program, sidecar) = (gateway.client_at(1).await, gateway.client_at(1).await);
    let (other, remark) = (gateway.client_at(2).await, chain.remark(0).await);
    program.call("account_nextIndex", json!([account()])).await;
    let sign = async {
        assert_eq!(sidecar.call("system_accountNextIndex", json!([account()])).await, 0);
        sidecar.call("author_submitExtrinsic", json!([remark])).await;
    };
    let (next, ()) = tokio::join!(other.call("system_accountNextIndex", json!([account()])), sign);
    assert_eq!(next, 1, "the sidecar had to wait for a new turn");
}
