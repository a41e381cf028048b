//! The gateway keeps to the limit of an endpoint, and shares it fairly.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use futures::future::join_all;
use jsonrpsee::RpcModule;
use jsonrpsee::types::ErrorObjectOwned;
use serde_json::json;

use crate::lab::{Chain, Server, account, config, distinct_key, start, until};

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
        assert_eq!(is_paced(gateway).await, kind == "rate_limit");
    }
}

async fn is_paced(gateway: Server) -> bool {
    !gateway.get("/metrics").await.1.contains("upstream_rate 0.0\n")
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
        assert_eq!(client.try_call("state_getKeys", json!(["0x26"])).await.unwrap_err().code(), -32004);
        client.call("state_getStorage", distinct_key(pause)).await;
    }
    client.call("author_submitExtrinsic", json!([remark])).await;
    assert!(!is_paced(gateway).await);
    assert_eq!(gateway.metric(&["budget_short"]).await + gateway.metric(&["endpoint_failures"]).await, 0);
}

#[tokio::test]
async fn a_method_that_always_gets_the_error_of_a_rate_limit_stops_lowering_the_rate() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    chain.fault(json!({"kind": "rate_limit", "per_second": 0, "methods": ["state_getKeys"]})).await;
    let mut rates = Vec::new();
    for number in 0..2 {
        assert_eq!(client.try_call("state_getKeys", json!(["0x26"])).await.unwrap_err().code(), -32005);
        client.call("state_getStorage", distinct_key(number)).await;
        let metrics = gateway.get("/metrics").await.1;
        let rate = metrics.lines().find_map(|line| line.strip_prefix("mycelium_gateway_upstream_rate "));
        rates.push(rate.unwrap().parse::<f64>().unwrap());
    }
    assert!(rates[0] < rates[1], "{rates:?}");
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
    let flood = join_all((0..500).map(|number| greedy.try_call("state_getStorage", distinct_key(number))));
    let others = async {
        until("the flood waits", async || gateway.metric(&["queued_calls"]).await > 400).await;
        greedy.call("account_nextIndex", json!([account()])).await;
        greedy.call("author_submitExtrinsic", json!([remark])).await;
        // The second read is merged with one at the end of the flood.
        for number in [1000, 499] {
            modest.call("state_getStorage", distinct_key(number)).await;
        }
        assert!(chain.calls("state_getStorage").await < 400);
        until("the shortage is reported", async || gateway.metric(&["budget_short"]).await == 1).await;
    };
    tokio::select! {
        _ = flood => panic!("the flood has ended before the other calls"),
        () = others => {}
    }
}

/// The development chain's refusals name no pause, so the first endpoint is a server that only refuses.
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
