//! Tests the Ethereum methods against a mock subtensor node, because the development chain has no EVM.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use jsonrpsee::RpcModule;
use jsonrpsee::core::SubscriptionResult;
use jsonrpsee::server::ServerHandle;
use jsonrpsee::types::ErrorObjectOwned;
use serde_json::value::to_raw_value;
use serde_json::{Value, json};
use sidecar_gateway::Config;

use crate::lab::{Server, config, start};

const FORWARDED: [&str; 5] =
    ["eth_chainId", "eth_call", "eth_getLogs", "eth_getTransactionCount", "eth_sendRawTransaction"];
const BLOCKED: [&str; 6] =
    ["eth_newFilter", "eth_subscribe", "eth_sendTransaction", "eth_sign", "debug_traceCall", "author_insertKey"];
const REVERT: &str = "VM Exception while processing transaction: revert rate limit of the contract";

/// Starts a mock subtensor node at block 0. It answers each call with the number of earlier calls and the call's
/// parameters.
async fn node() -> (String, ServerHandle) {
    let mut module = RpcModule::new(AtomicU32::new(0));
    let hash = || format!("0x{:064}", 0);
    module.register_method("chain_getBlockHash", move |_, _, _| hash()).unwrap();
    for (subscribe, end) in [("chain_subscribeNewHeads", "end_best"), ("chain_subscribeFinalizedHeads", "end_final")] {
        let registered = module.register_subscription(subscribe, "head", end, move |_, pending, _, _| async move {
            let header = json!({
                "parentHash": hash(), "number": "0x0", "stateRoot": hash(), "extrinsicsRoot": hash(), "digest": { "logs": [] },
            });
            let sink = pending.accept().await?;
            sink.send(to_raw_value(&header)?).await?;
            sink.closed().await;
            SubscriptionResult::Ok(())
        });
        registered.unwrap();
    }
    for method in FORWARDED.into_iter().chain(BLOCKED) {
        module
            .register_method(method, |params, calls, _| {
                json!([calls.fetch_add(1, Relaxed), params.parse::<Value>().ok()])
            })
            .unwrap();
    }
    let revert = || Err::<(), _>(ErrorObjectOwned::owned(-32603, REVERT, Some("0x08c379a0")));
    module.register_method("eth_estimateGas", move |_, _, _| revert()).unwrap();
    let server = jsonrpsee::server::Server::builder().build("127.0.0.1:0").await.unwrap();
    (Server(server.local_addr().unwrap()).url(), server.start(module))
}

#[tokio::test]
async fn each_call_reaches_the_node_once_and_a_revert_is_no_rate_limit() {
    let (url, _node) = node().await;
    let gateway = start(config(&[url])).await;
    let (client, params) = (gateway.client().await, json!([{ "to": "0x01" }, "latest"]));
    for (number, method) in FORWARDED.into_iter().flat_map(|method| [method; 2]).enumerate() {
        assert_eq!(client.call(method, params.clone()).await, json!([number, params]), "{method}");
    }
    let error = gateway.error_over_http("eth_estimateGas", params).await;
    assert_eq!(error, json!({ "code": -32603, "message": REVERT, "data": "0x08c379a0" }));
    assert_eq!(gateway.metric(&["upstream_refusals"]).await, 0);
}

#[tokio::test]
async fn stateful_and_administrative_methods_stay_blocked() {
    let (url, _node) = node().await;
    let config = config(&[url]);
    let (gateway, read_only) = (start(config.clone()).await, start(Config { read_only: true, ..config }).await);
    for method in BLOCKED {
        assert_eq!(gateway.error_over_http(method, json!([])).await["code"], -32601, "{method}");
    }
    assert_eq!(read_only.error_over_http("eth_sendRawTransaction", json!(["0x00"])).await["code"], -32601);
}
