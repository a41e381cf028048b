//! Tests submissions through endpoints whose rejections or metadata names differ from the development chain's.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;
use sidecar_metagraph::extrinsics::{Connector, OpenGate, SubmitConfig, SubmitError, Submitter};
use sidecar_metagraph::{ChainConnection, ChainSource as _, RequestLimiter};
use sidecar_util::Endpoint;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use super::lab::{Lab, alice, intent, set_weights, submit};

/// A proxy that replaces a text in the responses of the chain by another one of the same length.
async fn rewriting(lab: &Lab, from: &str, to: &str) -> Endpoint {
    rewriting_of(&lab.endpoint, from, to).await
}

async fn rewriting_of(chain: &str, from: &str, to: &str) -> Endpoint {
    assert_eq!(from.len(), to.len());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("ws://{}", listener.local_addr().unwrap());
    let texts = Arc::new((chain.trim_start_matches("ws://").to_owned(), from.to_owned(), to.to_owned()));
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let texts = texts.clone();
            tokio::spawn(async move { rewrite(client, &texts.0, texts.1.as_bytes(), texts.2.as_bytes()).await });
        }
    });
    endpoint.into()
}

async fn rewrite(client: TcpStream, chain: &str, from: &[u8], to: &[u8]) -> std::io::Result<()> {
    let (mut requests, mut to_client) = client.into_split();
    let (mut responses, mut to_chain) = TcpStream::connect(chain).await?.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut requests, &mut to_chain).await });
    let mut bytes = Vec::with_capacity(1 << 16);
    while responses.read_buf(&mut bytes).await? > 0 {
        while let Some(at) = bytes.windows(from.len()).position(|window| window == from) {
            bytes[at..at + to.len()].copy_from_slice(to);
        }
        // The next bytes may complete the text.
        let kept = (1..from.len()).rev().find(|length| bytes.ends_with(&from[..*length])).unwrap_or(0);
        let complete: Vec<u8> = bytes.drain(..bytes.len() - kept).collect();
        to_client.write_all(&complete).await?;
    }
    Ok(())
}

/// A proxy through which the node does not know the method for submissions.
async fn read_only(lab: &Lab) -> Endpoint {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("ws://{}", listener.local_addr().unwrap());
    let chain = lab.endpoint.trim_start_matches("ws://").to_owned();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(rename_submissions(client, TcpStream::connect(&chain).await.unwrap()));
        }
    });
    endpoint.into()
}

async fn rename_submissions(client: TcpStream, chain: TcpStream) -> std::io::Result<()> {
    const METHOD: &[u8] = b"author_submitExtrinsic";
    let (mut requests, mut to_client) = client.into_split();
    let (mut responses, mut to_chain) = chain.into_split();
    tokio::spawn(async move { tokio::io::copy(&mut responses, &mut to_client).await });
    let mut bytes = Vec::with_capacity(1 << 16);
    while requests.read_buf(&mut bytes).await? > 0 {
        // A client masks its frames with four bytes that repeat.
        let is_method =
            |masked: &[u8]| (4..METHOD.len()).all(|i| masked[i] ^ METHOD[i] == masked[i - 4] ^ METHOD[i - 4]);
        if let Some(at) = bytes.windows(METHOD.len()).position(is_method) {
            bytes[at] ^= 2;
        }
        to_chain.write_all(&bytes).await?;
        bytes.clear();
    }
    Ok(())
}

/// A proxy whose refusals request a pause of 99 seconds.
async fn with_long_pauses(lab: &Lab) -> Endpoint {
    rewriting(lab, r#""message":"Too many requests: the lim"#, r#""data":{"retry_after":99},"message":""#).await
}

/// A submitter behind a proxy that renames a storage entry in the metadata.
async fn without_entry(lab: &Lab, entry: &str) -> Submitter {
    let endpoint = rewriting(lab, &hex::encode(entry), &hex::encode(entry.to_uppercase())).await;
    Submitter::spawn(SubmitConfig { endpoints: vec![endpoint], ..lab.config() }, alice(), Arc::new(OpenGate)).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_in_a_refusal_and_the_code_of_a_node_slow_the_client_down() {
    let lab = Lab::start(&json!({}), &[]);
    let of_node = rewriting(&lab, r#""code":-32005"#, r#""code":-32999"#).await;
    for (endpoint, pause) in [(with_long_pauses(&lab).await, 99), (of_node, 1)] {
        let limiter = Arc::new(RequestLimiter::default());
        let connection = ChainConnection::open(&endpoint, limiter.clone()).await.unwrap();
        lab.fault(&json!({ "kind": "rate_limit", "per_second": 0 }));
        let before = Instant::now();
        let error = connection.head().await.unwrap_err();
        lab.lift("rate_limit");
        assert!(error.is_rate_limited(), "{error}");
        assert!(limiter.limited_until().unwrap() >= before + Duration::from_secs(pause));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn close_code_1008_slows_the_client_down() {
    let lab = Lab::start(&json!({}), &[]);
    let limiter = Arc::new(RequestLimiter::default());
    let connection = ChainConnection::open(&lab.endpoint.as_str().into(), limiter.clone()).await.unwrap();
    lab.fault(&json!({ "kind": "rate_limit", "per_window": 0, "code": 1008 }));
    assert!(connection.head().await.unwrap_err().is_connection_lost());
    assert!(limiter.limited_until().is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn submission_goes_to_the_next_endpoint_if_the_first_one_takes_none() {
    let lab = Lab::start(&json!({}), &[]);
    let read_only = read_only(&lab).await;
    let config = SubmitConfig { endpoints: vec![read_only, lab.endpoint.as_str().into()], ..lab.config() };
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    assert_eq!(lab.count("SubtensorModule", "WeightsSet").await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn submitter_responds_and_waits_while_its_subscriptions_are_refused() {
    let lab = Lab::start(&json!({}), &[]);
    let endpoint = with_long_pauses(&lab).await;
    let connection = ChainConnection::open(&endpoint, Arc::default()).await.unwrap();
    lab.fault(&json!({ "kind": "rate_limit", "per_second": 0 }));
    let config = SubmitConfig {
        connector: Some(Connector::over(connection.clone())),
        patience: Duration::from_secs(3),
        ..lab.config()
    };
    let calls = connection.calls();
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    let handle = submitter.handle();
    let answer = tokio::time::timeout(Duration::from_secs(30), handle.submit(intent("a", set_weights(&[1], &[1]))));
    let error = answer.await.unwrap().unwrap_err();
    assert!(matches!(error, SubmitError::Unreachable { .. }) && error.to_string().contains("rate limit"), "{error}");
    // The pauses double, so three seconds have four attempts with two subscriptions each.
    assert!(connection.calls() - calls <= 10, "{}", connection.calls() - calls);
}

#[tokio::test(flavor = "multi_thread")]
async fn check_without_its_storage_entry_is_left_to_the_chain() {
    let lab = Lab::start(&json!({}), &[]);
    for entry in ["MaxWeightsLimit", "ValidatorPermit", "SubnetworkN", "LastUpdate", "RevealPeriodEpochs"] {
        let submitter = without_entry(&lab, entry).await;
        submit(&submitter, entry, set_weights(&[1], &[1])).await.unwrap();
        submitter.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_entry_that_weights_need_is_named_at_once() {
    let lab = Lab::start(&json!({ "commit_reveal": true }), &[]);
    for entry in ["CommitRevealWeightsEnabled", "RevealPeriodEpochs"] {
        let submitter = without_entry(&lab, entry).await;
        let error = submit(&submitter, entry, set_weights(&[1], &[1])).await.unwrap_err();
        assert!(matches!(error, SubmitError::NotOffered { .. }) && error.to_string().contains(entry), "{error}");
        submitter.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_planned_from_the_state_of_a_node_that_is_behind() {
    let lab = Lab::start(&json!({}), &[]);
    // Block 0 has no time.
    submit(&lab.submitter(), "first", set_weights(&[1], &[1])).await.unwrap();
    let connection = ChainConnection::open(&lab.endpoint.as_str().into(), Arc::default()).await.unwrap();
    let slot_ms = u64::try_from(connection.block_time().unwrap().as_millis()).unwrap();
    // A shorter slot in the metadata makes all blocks seem old.
    let constant = |slot_ms: u64| format!("20{}", hex::encode(slot_ms.to_le_bytes()));
    let old = rewriting(&lab, &constant(slot_ms), &constant(slot_ms - 1)).await;
    let behind = rewriting_of(old.url(), r#""isSyncing":false"#, r#""isSyncing":true "#).await;
    let journal = tempfile::tempdir().unwrap();
    let config =
        SubmitConfig { patience: Duration::from_secs(10), ..SubmitConfig::new(vec![behind], journal.path().into()) };
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    let error = submit(&submitter, "second", set_weights(&[1], &[1])).await.unwrap_err();
    assert!(matches!(error, SubmitError::Unreachable { .. }) && error.to_string().contains("is behind"), "{error}");
}
