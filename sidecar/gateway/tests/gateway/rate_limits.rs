//! Tests that the gateway respects an endpoint's rate limit and shares it fairly.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use futures::future::join_all;
use jsonrpsee::RpcModule;
use jsonrpsee::types::ErrorObjectOwned;
use reqwest::Method;
use serde_json::json;

use crate::lab::{Chain, NUMBER, Server, account, config, distinct_key, http, start, until};

#[tokio::test]
async fn clients_do_not_see_refusals() {
    let chain = Chain::start().await;
    let remark = chain.remark(0).await;
    chain.fault(json!({"kind": "rate_limit", "per_second": 1})).await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    let reads = join_all((0..6).map(|number| client.call("state_getStorage", distinct_key(number))));
    tokio::join!(reads, client.call("author_submitExtrinsic", json!([remark])));

    let refusals = gateway.metric(&["upstream_refusals"]).await;
    assert!((1..10).contains(&refusals), "{refusals}");
    assert_eq!(chain.server.metric(&["devchain_submissions"]).await, 1);
}

#[tokio::test]
async fn refusals_of_providers_and_of_a_storage_budget_are_repeated() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    for (number, kind, code) in [(1, "storage_limit", -32004), (2, "rate_limit", -32029)] {
        chain.fault(json!({"kind": kind, "per_second": 0, "code": code, "times": 1})).await;
        client.call("state_getStorage", distinct_key(number)).await;
        assert_eq!(gateway.metric(&["upstream_refusals"]).await, u64::from(number));
        assert!(!is_paced(gateway).await);
    }
}

#[tokio::test]
async fn a_limit_for_http_requests_does_not_slow_the_gateway() {
    let chain = Chain::start().await;
    chain.fault(json!({"kind": "rate_limit", "per_window": 1, "http_only": true})).await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    join_all((0..200).map(|number| client.call("state_getStorageHash", distinct_key(number)))).await;
    assert_eq!(gateway.metric(&["upstream_refusals"]).await, 0);
    let call = json!({"jsonrpc": "2.0", "id": 1, "method": "system_health"});
    assert_eq!(http(Method::POST, format!("http://{}", chain.server.0), &call).await.0, 429);
}

async fn is_paced(gateway: Server) -> bool {
    rate(gateway).await > 0.0
}

async fn rate(gateway: Server) -> f64 {
    let metrics = gateway.get("/metrics").await.1;
    metrics.lines().find_map(|line| line.strip_prefix("mycelium_gateway_upstream_rate ")).unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_read_on_a_websocket_outlasts_the_refusals_that_end_one_over_http() {
    let chain = Chain::start().await;
    chain.blocks(1).await;
    let client = chain.gateway().await.client().await;
    chain.fault(json!({"kind": "rate_limit", "per_second": 0, "retry_after": 1, "times": 6})).await;
    assert_eq!(client.call("state_getStorage", json!([NUMBER])).await, "0x01000000");
}

#[tokio::test]
async fn a_window_with_a_pause_is_filled_only_twice() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    chain.fault(json!({"kind": "rate_limit", "per_window": 50, "window_s": 10, "retry_after": 10})).await;
    for number in 0..170 {
        client.call("state_getStorageHash", distinct_key(number)).await;
    }
    assert_eq!(gateway.metric(&["upstream_refusals"]).await, 2);
    assert!((4.0..5.0).contains(&rate(gateway).await));
}

#[tokio::test]
async fn close_code_1008_is_a_refusal_and_no_outage() {
    let chain = Chain::start().await;
    chain.blocks(1).await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    // The pauses last 1, 2, 4 and 8 seconds, which in total is longer than clients wait during an outage.
    chain.fault(json!({"kind": "rate_limit", "per_window": 0, "code": 1008, "times": 4})).await;
    let watch = async {
        until("the shortage is reported", async || gateway.metric(&["budget_short"]).await == 1).await;
        assert_eq!(gateway.get("/readyz").await.0, 200);
        assert!(gateway.handshake().await.0.starts_with("HTTP/1.1 101"));
    };
    assert_eq!(tokio::join!(client.call("state_getStorage", json!([NUMBER])), watch).0, "0x01000000");
    assert_eq!(gateway.metric(&["upstream_refusals"]).await, 4);
    assert!(!is_paced(gateway).await);
}

#[tokio::test]
async fn the_reason_of_close_code_1008_is_shown() {
    let chain = Chain::start().await;
    chain.fault(json!({"kind": "rate_limit", "per_window": 0, "code": 1008})).await;
    let gateway = start(config(&[chain.server.url()])).await;
    until("the reason", async || gateway.get("/readyz").await.1.contains("1008): Too many requests")).await;
}

#[tokio::test]
async fn a_read_that_is_sent_again_keeps_its_place_and_gets_the_newest_block() {
    let chain = Chain::start().await;
    let gateway = chain.gateway_with(|config| config.rate = Some(1.0)).await;
    let (first, others) = (gateway.client().await, gateway.client().await);
    // Nothing is sent until the test has queued all reads. After that, one call is sent per second.
    chain.fault(json!({"kind": "rate_limit", "per_second": 0, "retry_after": 5, "times": 1})).await;
    let queued = async |calls| until("the queue", async || gateway.metric(&["queued_calls"]).await == calls).await;
    let leaving = async {
        until("the pause", async || gateway.metric(&["upstream_refusals"]).await == 1).await;
        queued(1).await;
    };
    tokio::select! {
        _ = first.call("state_getStorage", json!([NUMBER])) => panic!("the read has not waited"),
        () = leaving => drop(first),
    }
    queued(0).await;
    let flood = join_all((0..500).map(|number| others.call("state_getStorageHash", distinct_key(number))));
    let again = async {
        until("the flood waits", async || gateway.metric(&["queued_calls"]).await > 400).await;
        chain.blocks(1).await;
        gateway.wait_for_block(1).await;
        let client = gateway.client().await;
        tokio::time::timeout(Duration::from_mins(1), client.call("state_getStorage", json!([NUMBER]))).await.unwrap()
    };
    tokio::select! {
        _ = flood => panic!("the read has waited behind the flood"),
        number = again => assert_eq!(number, "0x01000000"),
    }
}

#[tokio::test]
async fn an_expensive_call_delays_no_other_call() {
    let chain = Chain::start().await;
    let remark = chain.remark(0).await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    for pause in [1, 600] {
        let methods = ["state_getKeys"];
        chain.fault(json!({"kind": "storage_limit", "per_second": 0, "methods": methods, "retry_after": pause})).await;
        assert_eq!(gateway.error_over_http("state_getKeys", json!(["0x26"])).await["code"], -32004);
        client.call("state_getStorage", distinct_key(pause)).await;
    }
    client.call("author_submitExtrinsic", json!([remark])).await;
    assert!(!is_paced(gateway).await);
    assert_eq!(gateway.metric(&["budget_short"]).await + gateway.metric(&["endpoint_failures"]).await, 0);
}

#[tokio::test]
async fn a_method_that_always_gets_the_error_of_a_rate_limit_does_not_lower_the_rate() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    chain.fault(json!({"kind": "rate_limit", "per_second": 0, "methods": ["state_getKeys"]})).await;
    for number in 0..2 {
        assert_eq!(gateway.error_over_http("state_getKeys", json!(["0x26"])).await["code"], -32005);
        client.call("state_getStorage", distinct_key(number)).await;
        assert!(!is_paced(gateway).await);
    }
}

#[tokio::test]
async fn a_refused_handshake_is_repeated_after_its_pause() {
    let chain = Chain::start().await;
    chain.fault(json!({"kind": "rate_limit", "per_second": 0, "times": 2})).await;
    let gateway = chain.gateway().await;
    assert_eq!(gateway.metric(&["upstream_refusals"]).await, 2);
}

#[tokio::test]
async fn a_flood_delays_neither_submissions_nor_other_addresses() {
    let chain = Chain::start().await;
    let remark = chain.remark(0).await;
    let gateway = chain.gateway_with(|config| (config.rate, config.burst) = (Some(2.0), 4)).await;
    assert_eq!(gateway.metric(&["budget_short"]).await, 0);
    let (greedy, modest) = (gateway.client_at(2).await, gateway.client_at(3).await);
    let flood = join_all((0..500).map(|number| greedy.try_call("state_getStorageHash", distinct_key(number))));
    let others = async {
        until("the flood waits", async || gateway.metric(&["queued_calls"]).await > 400).await;
        greedy.call("account_nextIndex", json!([account()])).await;
        greedy.call("author_submitExtrinsic", json!([remark])).await;
        // The second read is merged with an identical read at the end of the flood.
        for number in [1000, 499] {
            modest.call("state_getStorageHash", distinct_key(number)).await;
        }
        assert!(chain.calls("state_getStorage").await < 400);
        until("the shortage is reported", async || gateway.metric(&["budget_short"]).await == 1).await;
    };
    tokio::select! {
        _ = flood => panic!("the flood has ended before the other calls"),
        () = others => {}
    }
}

#[tokio::test]
async fn a_sidecar_gets_its_read_before_it_gives_up() {
    let chain = Chain::start().await;
    let gateway = chain.gateway_with(|config| (config.rate, config.burst) = (Some(2.0), 4)).await;
    let (program, sidecar) = (gateway.client().await, gateway.client().await);
    let _heads = sidecar.subscribe("chain_subscribeFinalizedHeads", json!([])).await;
    let flood = join_all((0..500).map(|number| program.call("state_getStorageHash", distinct_key(number))));
    let read = async {
        until("the flood waits", async || gateway.metric(&["queued_calls"]).await > 400).await;
        sidecar.call("state_getStorageHash", distinct_key(1000)).await
    };
    tokio::select! {
        _ = flood => panic!("the flood has ended before the read"),
        _ = read => assert_eq!(gateway.metric(&["budget_short"]).await, 1),
    }
}

/// The development chain's refusals do not specify a pause, so the first endpoint is a mock that refuses every call.
#[tokio::test]
async fn an_endpoint_gets_no_call_during_the_pause_that_it_names() {
    for code in [-32004, -32005, -32999, -1] {
        let calls = Arc::new(AtomicU32::new(0));
        let mut module = RpcModule::from_arc(calls.clone());
        let refuse = move |calls: &AtomicU32| {
            calls.fetch_add(1, Relaxed);
            Err::<(), _>(ErrorObjectOwned::owned(code, "limit exceeded", Some(json!({"retry_after": 600}))))
        };
        module.register_method("chain_getBlockHash", move |_, calls, _| refuse(calls)).unwrap();
        let server = jsonrpsee::server::Server::builder().build("127.0.0.1:0").await.unwrap();
        let refusing = Server(server.local_addr().unwrap());
        let _running = server.start(module);

        let (chain, probed) = (Chain::start().await, Chain::start().await);
        let gateway = start(config(&[refusing.url(), chain.server.url(), probed.server.url()])).await;
        gateway.wait_for_endpoint(chain.server).await;
        until("many rounds of probes are over", async || probed.calls("chain_getBlockHash").await > 10).await;
        assert_eq!(calls.load(Relaxed), 1, "{code}");
    }
}
