//! Tests that a client that exceeds a limit receives an HTTP error or loses its WebSocket, without affecting other
//! clients.

use std::time::Duration;

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::lab::{Chain, distinct_key, frame, until};

#[tokio::test]
async fn huge_requests_cost_no_call() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let read = |id| json!({"jsonrpc": "2.0", "id": id, "method": "state_getStorage", "params": distinct_key(id)});
    let error = gateway.post(&(0..257).map(read).collect()).await["error"].to_string();
    assert!(error.contains("batch") && error.contains("256"), "{error}");
    let mut socket = gateway.socket(1).await;
    let start = "POST / HTTP/1.1\r\nContent-Type: application/json\r\nContent-Length: 5000000\r\n\r\n{";
    socket.write_all(start.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    socket.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");
    assert_eq!(chain.calls("state_").await, 0);

    let answers: Value = gateway.post(&(0..256).map(read).collect()).await;
    assert_eq!(answers.as_array().unwrap().len(), 256);
}

#[tokio::test]
async fn a_websocket_beyond_a_limit_is_closed_with_the_reason() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let call = |method: &str, params: Value| json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
    let batch = |call: Value, count| frame(&json!(vec![call; count]).to_string());
    for (frames, code, reason) in [
        (frame(&call("state_getStorage", json!(["0".repeat(5 << 20)])).to_string()), 1009_u16, "4194304"),
        (batch(call("system_name", json!([])), 257), 1009, "256"),
        (batch(call("state_getMetadata", json!([])), 256), 1009, "16777216"),
        (frame(&call("chain_subscribeNewHeads", json!([])).to_string()).repeat(129), 1013, "128"),
    ] {
        let (_, mut socket) = gateway.handshake().await;
        socket.write_all(&frames).await.unwrap();
        let mut received = Vec::new();
        socket.read_to_end(&mut received).await.unwrap();
        let close = received.windows(4).rposition(|head| head[0] == 0x88 && head[2..] == code.to_be_bytes()).unwrap();
        assert!(received[close..].ends_with(reason.as_bytes()), "{}", received[close..].escape_ascii());
        assert!(!String::from_utf8_lossy(&received).contains("error"), "{reason}");
    }
    until("the closes are counted", async || gateway.metric(&["closed_connections"]).await == 4).await;
}

#[tokio::test]
async fn open_calls_are_limited_for_each_address() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    chain.fault(json!({"kind": "slow", "delay_ms": 600_000, "methods": ["state_"]})).await;
    let greedy = gateway.client_at(2).await;
    let mut calls: FuturesUnordered<_> =
        (0..1025).map(|_| greedy.closed_during("state_getMetadata", json!([]))).collect();
    let reason = calls.next().await.unwrap();
    assert!(reason.contains("1013") && reason.contains("too many open calls"), "{reason}");
    gateway.client_at(3).await.call("system_chain", json!([])).await;
}

#[tokio::test]
async fn connections_are_limited_for_each_address() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let mut open = Vec::new();
    for _ in 0..16 {
        open.extend(join_all((0..16).map(|_| gateway.client_at(2))).await);
    }
    let mut response = String::new();
    gateway.socket(2).await.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 429"), "{response}");
    gateway.client_at(3).await.call("system_chain", json!([])).await;
    drop(open);
    until("the sockets are released", async || gateway.metric(&["gateway_connections"]).await == 1).await;
}

#[tokio::test]
async fn connections_that_an_sdk_has_opened_for_one_call_do_not_pile_up() {
    let chain = Chain::start().await;
    let gateway = chain.gateway_with(|config| config.abandoned_after = Duration::from_secs(1)).await;
    let (usual, subscriber, modest) =
        (gateway.client_at(2).await, gateway.client_at(2).await, gateway.client_at(3).await);
    for client in [&usual, &usual, &modest] {
        client.call("system_name", json!([])).await;
    }
    let _heads = subscriber.subscribe("chain_subscribeNewHeads", json!([])).await;
    let forgotten = join_all((0..40).map(|_| gateway.client_at(2))).await;
    join_all(forgotten.iter().map(|client| client.call("system_name", json!([])))).await;
    until("most are closed", async || gateway.metric(&["closed_connections"]).await >= 26).await;
    join_all([&usual, &subscriber, &modest].map(|client| client.call("system_name", json!([])))).await;
}

#[tokio::test]
async fn a_client_that_never_reads_is_disconnected() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let (_, mut socket) = gateway.handshake().await;
    socket.write_all(&frame(r#"{"jsonrpc":"2.0","id":1,"method":"state_getMetadata"}"#).repeat(1000)).await.unwrap();

    until("the client is disconnected", async || gateway.metric(&["rejections", "unread"]).await == 1).await;
    gateway.client_at(2).await.call("state_getMetadata", json!([])).await;
    assert_eq!(chain.calls("state_getMetadata").await, 1);
}
