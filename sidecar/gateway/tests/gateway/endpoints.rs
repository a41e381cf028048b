//! Endpoints that fail, lag, serve another chain or send garbage.

use std::time::Duration;

use futures::future::join_all;
use serde_json::{Value, json};
use sidecar_gateway::{Config, Gateway, LOG_DIRECTIVES, parse_endpoints};
use sidecar_transport::LOG_DIRECTIVE;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};

use crate::lab::{Chain, NUMBER, Server, config, next, start, until};

const API_KEY: &str = "marker-of-the-key";

#[tokio::test]
async fn clients_stay_connected_when_the_endpoint_dies() {
    let (mut first, second) = (Chain::start().await, Chain::start().await);
    let gateway = start(config(&[first.server.url(), second.server.url()])).await;
    gateway.wait_for_endpoint(first.server).await;
    let client = gateway.client().await;
    let mut heads = client.subscribe("chain_subscribeNewHeads", json!([])).await;
    first.process.kill().await.unwrap();
    second.blocks(1).await;
    while next(&mut heads).await["number"] != "0x1" {}
    assert_eq!(client.call("state_getStorage", json!([NUMBER])).await, "0x01000000");
}

#[tokio::test]
async fn an_endpoint_that_denies_access_gets_a_long_pause() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gateway = start(config(&[Server(listener.local_addr().unwrap()).url()])).await;
    let (mut socket, _) = listener.accept().await.unwrap();
    socket.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n").await.unwrap();
    until("the gateway names the status", async || gateway.get("/readyz").await.1.contains("403")).await;
    // After any other kind of failure, the gateway would reconnect within a quarter of a second.
    assert!(tokio::time::timeout(Duration::from_secs(2), listener.accept()).await.is_err());
}

#[tokio::test]
async fn an_endpoint_that_lags_is_not_used() {
    let (first, second) = (Chain::start().await, Chain::start().await);
    second.blocks(10).await;
    let gateway = start(config(&[first.server.url(), second.server.url()])).await;
    assert_eq!(gateway.client().await.call("chain_getHeader", json!([])).await["number"], "0xa");

    first.blocks(20).await;
    gateway.wait_for_endpoint(first.server).await;
    gateway.wait_for_block(20).await;
}

#[tokio::test]
async fn a_fallback_is_probed_when_the_endpoint_in_use_stalls_and_not_before() {
    let (first, second) = (Chain::start().await, Chain::start().await);
    let probe_interval = Duration::from_secs(2);
    let gateway = start(Config { probe_interval, ..config(&[first.server.url(), second.server.url()]) }).await;
    gateway.wait_for_endpoint(first.server).await;
    for _ in 0..45 {
        first.blocks(1).await;
        tokio::time::sleep(probe_interval / 20).await;
    }
    assert_eq!(second.calls("chain_getBlockHash").await, 1);
    second.blocks(60).await;
    gateway.wait_for_endpoint(second.server).await;
}

#[tokio::test]
async fn finality_does_not_go_back_with_a_change_of_the_endpoint() {
    let (mut first, second) = (Chain::start().await, Chain::start().await);
    first.blocks(10).await;
    let gateway = start(config(&[first.server.url(), second.server.url()])).await;
    gateway.wait_for_endpoint(first.server).await;
    first.process.kill().await.unwrap();
    until("the gateway names the lag", async || gateway.get("/readyz").await.1.contains("last final block")).await;
    second.blocks(10).await;
    gateway.wait_for_endpoint(second.server).await;
}

#[tokio::test]
async fn an_endpoint_that_refuses_all_calls_is_left() {
    let (first, second) = (Chain::start().await, Chain::start().await);
    let gateway = start(config(&[first.server.url(), second.server.url()])).await;
    gateway.wait_for_endpoint(first.server).await;
    first.fault(json!({"kind": "rate_limit", "per_second": 0})).await;
    let client = gateway.client().await;
    client.call("system_health", json!([])).await;
    assert_eq!(second.calls("system_health").await, 1);
}

#[tokio::test]
async fn an_endpoint_for_which_all_calls_are_too_expensive_is_left() {
    let (first, second) = (Chain::start().await, Chain::start().await);
    let gateway = start(config(&[first.server.url(), second.server.url()])).await;
    gateway.wait_for_endpoint(first.server).await;
    first.fault(json!({"kind": "rate_limit", "per_second": 0, "code": -32004, "retry_after": 600})).await;
    let client = gateway.client().await;
    join_all(["system_health", "system_name", "state_getMetadata"].map(|method| client.call(method, json!([])))).await;
    gateway.wait_for_endpoint(second.server).await;
}

#[tokio::test]
async fn full_blocks_are_no_failure_and_have_a_limit_in_memory() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let (direct, client) = (chain.server.client().await, gateway.client().await);
    chain.fault(json!({"kind": "large_header"})).await;
    for number in 1..=45 {
        chain.blocks(1).await;
        gateway.wait_for_block(number).await;
    }
    assert_eq!(gateway.metric(&["endpoint_failures"]).await, 0);
    let calls = async || gateway.metric(&["upstream_calls", "chain_getHeader"]).await;
    for (number, cost) in [(45, 0), (1, 1)] {
        let (hash, before) = (json!([direct.call("chain_getBlockHash", json!([number])).await]), calls().await);
        assert_eq!(client.call("chain_getHeader", hash.clone()).await, direct.call("chain_getHeader", hash).await);
        assert_eq!(calls().await - before, cost);
    }
}

#[tokio::test]
async fn another_chain_gets_no_call_of_a_client() {
    let (ours, other) = (Chain::start().await, Chain::with_balance("7").await);
    let genesis = ours.server.client().await.call("chain_getBlockHash", json!([0])).await;
    let genesis_hash = serde_json::from_value(genesis).unwrap();
    let gateway = start(Config { genesis_hash, ..config(&[other.server.url()]) }).await;
    until("the gateway names the chain", async || gateway.get("/readyz").await.1.contains("another chain")).await;
    assert_eq!((gateway.get("/readyz").await.0, gateway.get("/healthz").await.0), (503, 200));
    let error = gateway.error_over_http("author_submitExtrinsic", json!(["0x00"])).await;
    assert!(error["code"] == -32090 && error.to_string().contains("another chain"), "{error}");

    other.blocks(10).await;
    let gateway = start(config(&[ours.server.url(), other.server.url()])).await;
    assert_eq!(gateway.client().await.call("chain_getHeader", json!([])).await["number"], "0x0");
    assert_eq!(other.calls("author_").await + other.calls("state_").await, 0);
}

#[tokio::test]
async fn a_read_is_repeated_after_half_a_frame_but_not_forever() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let client = gateway.client().await;
    chain.fault(json!({"kind": "truncate", "methods": ["state_"], "times": 2})).await;
    client.call("state_getStorage", json!([NUMBER])).await;
    chain.fault(json!({"kind": "truncate", "methods": ["state_"]})).await;
    let reason = client.closed_during("state_getMetadata", json!([])).await;
    assert!(reason.contains("1013") && reason.contains("cannot reach the chain"), "{reason}");
    assert!(chain.calls("state_getMetadata").await <= 3);
    assert_eq!(gateway.error_over_http("state_getMetadata", json!([])).await["code"], -32090);
}

#[tokio::test]
async fn a_read_without_an_answer_is_sent_again_and_a_late_answer_is_used() {
    let chain = Chain::start().await;
    chain.blocks(1).await;
    let client = chain.gateway_with(|config| config.call_timeout = Duration::from_secs(2)).await.client().await;
    chain.fault(json!({"kind": "slow", "delay_ms": 600_000, "methods": ["state_"], "times": 1})).await;
    assert_eq!(client.call("state_getStorage", json!([NUMBER])).await, "0x01000000");
    chain.fault(json!({"kind": "slow", "delay_ms": 2500, "methods": ["state_"]})).await;
    assert_eq!(client.call("state_getStorageSize", json!([NUMBER])).await, 4);
}

#[tokio::test]
async fn without_an_endpoint_websockets_are_closed_and_refused() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    let (idle, reading) = (gateway.client().await, gateway.client().await);
    chain.fault(json!({"kind": "drop"})).await;
    for reason in [reading.closed_during("state_getStorage", json!([NUMBER])).await, idle.closed().await] {
        assert!(reason.contains("1013") && reason.contains(&chain.server.url()), "{reason}");
    }
    assert!(gateway.handshake().await.0.starts_with("HTTP/1.1 503"));

    chain.admin(reqwest::Method::DELETE, "/faults", json!({})).await;
    until("the gateway is ready", async || gateway.get("/readyz").await.0 == 200).await;
    gateway.client().await.call("state_getStorage", json!([NUMBER])).await;
}

#[tokio::test]
async fn an_endpoint_that_hangs_does_not_delay_the_return_to_another_one() {
    let (chain, hanging) = (Chain::start().await, Chain::start().await);
    let gateway = start(config(&[chain.server.url(), hanging.server.url()])).await;
    gateway.wait_for_endpoint(chain.server).await;
    let client = gateway.client().await;
    hanging.fault(json!({"kind": "half_open"})).await;
    chain.fault(json!({"kind": "drop", "methods": ["state_"], "times": 1})).await;
    client.call("state_getStorage", json!([NUMBER])).await;
}

#[tokio::test]
async fn a_silent_connection_is_replaced() {
    let chain = Chain::start().await;
    let gateway = chain.gateway().await;
    chain.fault(json!({"kind": "half_open", "after_replies": 2, "times": 1})).await;
    chain.blocks(1).await;
    gateway.wait_for_block(1).await;
    assert_eq!(gateway.metric(&["endpoint_failures"]).await, 1);
}

/// Forwards connections to a chain, and replaces the text of each frame that announces block 1 as the best block.
async fn proxy(chain: Server, replacement: String) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Server(listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((near, _)) = listener.accept().await {
            let (mut from_gateway, to_gateway) = near.into_split();
            let (from_chain, mut to_chain) = chain.socket(1).await.into_split();
            tokio::select! {
                _ = tokio::io::copy(&mut from_gateway, &mut to_chain) => {}
                _ = replace_heads(BufReader::new(from_chain), to_gateway, &replacement) => {}
            }
        }
    });
    server
}

async fn replace_heads(mut from: BufReader<OwnedReadHalf>, mut to: OwnedWriteHalf, text: &str) -> std::io::Result<()> {
    let mut handshake = String::new();
    while !handshake.ends_with("\r\n\r\n") && from.read_line(&mut handshake).await? > 0 {}
    to.write_all(handshake.as_bytes()).await?;
    loop {
        let mut head = vec![from.read_u8().await?, from.read_u8().await?];
        let mut length = u16::from(head[1]);
        if length == 126 {
            length = from.read_u16().await?;
            head.extend(length.to_be_bytes());
        }
        let mut body = vec![0; length.into()];
        from.read_exact(&mut body).await?;
        let frame: Value = serde_json::from_slice(&body).unwrap_or_default();
        if frame["method"] == "chain_newHead" && frame["params"]["result"]["number"] == "0x1" {
            (head, body) = (vec![0x81, text.len().try_into().unwrap()], text.into());
        }
        to.write_all(&[head, body].concat()).await?;
    }
}

#[tokio::test]
async fn a_subscription_that_falls_silent_is_renewed() {
    let chain = Chain::start().await;
    let proxy = proxy(chain.server, json!({"jsonrpc": "2.0", "method": "other", "params": []}).to_string()).await;
    let gateway = start(config(&[proxy.url()])).await;
    gateway.wait_for_endpoint(proxy).await;
    chain.blocks(1).await;
    until("the silence is noticed", async || gateway.metric(&["endpoint_failures"]).await > 0).await;
    chain.blocks(1).await;
    gateway.wait_for_block(2).await;
}

#[tokio::test]
async fn garbage_is_logged_once_and_without_the_api_key() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let logger =
        tracing_subscriber::fmt().with_env_filter(format!("debug,hyper_util=off,{LOG_DIRECTIVE},{LOG_DIRECTIVES}"));
    tracing::subscriber::set_global_default(logger.with_ansi(false).with_writer(log.reopen().unwrap()).finish())
        .unwrap();
    let chain = Chain::start().await;
    chain.blocks(1).await;
    let proxy = proxy(chain.server, json!({ "garbage": API_KEY }).to_string()).await;
    let gateway = start(config(&[format!("{}/v2/{API_KEY}", proxy.url())])).await;
    until("three connections fail", async || gateway.metric(&["endpoint_failures"]).await >= 3).await;
    chain.blocks(1).await;
    gateway.wait_for_endpoint(proxy).await;

    // The subtensor node echoes the name of an unknown function in its error.
    let error = gateway.client().await.try_call("state_call", json!([API_KEY, "0x"])).await.unwrap_err();
    assert!(error.message().contains('…'), "{error}");
    let log = std::fs::read_to_string(log).unwrap();
    assert_eq!(log.matches("garbage").count(), 1, "{log}");
    for text in [log, error.to_string(), gateway.get("/metrics").await.1] {
        assert!(!text.contains(API_KEY), "{text}");
    }
}

#[tokio::test]
async fn bad_settings_are_named_without_their_secrets() {
    let parse = |text: String| parse_endpoints("endpoints".as_ref(), Ok(text.into()));
    assert_eq!(
        parse(format!("# own node\n\n ws://node/{API_KEY}\r\n")).unwrap(),
        [format!("ws://node/{API_KEY}").into()]
    );
    let error = parse(format!("ws://node\n{API_KEY}")).unwrap_err().to_string();
    assert!(error.starts_with("line 2 ") && !error.contains(API_KEY), "{error}");

    let valid = || config(&["ws://node".to_owned()]);
    for (config, part) in [
        (config(&[]), "--endpoint"),
        (config(&["http://node".to_owned()]), "WebSocket"),
        (Config { rate: Some(f64::NAN), ..valid() }, "--rate"),
        (Config { burst: 0, ..valid() }, "--burst"),
    ] {
        assert!(Gateway::bind(config).await.err().unwrap().to_string().contains(part), "{part}");
    }
}
