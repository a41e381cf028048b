//! A client that exceeds a limit gets an error or loses its connection, and the other ones continue.

use futures::future::join_all;
use futures::stream::{FuturesUnordered, StreamExt};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::lab::{Chain, distinct_key, until};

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
async fn open_calls_are_limited_for_each_address() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    chain.fault(json!({"kind": "slow", "delay_ms": 600_000, "methods": ["state_"]})).await;
    let greedy = gateway.client_at(2).await;
    let mut calls: FuturesUnordered<_> = (0..1025).map(|_| greedy.try_call("state_getMetadata", json!([]))).collect();
    let error = calls.next().await.unwrap().unwrap_err();
    assert!(error.code() == -32005 && error.message().contains("too many open calls"), "{error}");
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
async fn a_client_that_never_reads_is_disconnected() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let mut socket = gateway.socket(2).await;
    let handshake = "GET / HTTP/1.1\r\nHost: gateway\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                     Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n";
    socket.write_all(handshake.as_bytes()).await.unwrap();
    socket.readable().await.unwrap();
    // A text frame whose mask is zero.
    let request = br#"{"jsonrpc":"2.0","id":1,"method":"state_getMetadata"}"#;
    let frame = [&[0x81, 0x80 | u8::try_from(request.len()).unwrap(), 0, 0, 0, 0], &request[..]].concat();
    socket.write_all(&frame.repeat(1000)).await.unwrap();

    until("the client is disconnected", async || gateway.metric(&["rejections", "unread"]).await == 1).await;
    gateway.client_at(2).await.call("state_getMetadata", json!([])).await;
    assert_eq!(chain.calls("state_getMetadata").await, 1);
}
