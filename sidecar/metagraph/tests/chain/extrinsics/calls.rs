//! Submits each kind of request, and checks its effect on the chain.

use serde_json::json;
use sidecar_metagraph::extrinsics::{
    AxonInfo, CommitmentField, FailureClass, Request, SubmitError, Weights, drand_round_at,
};
use sidecar_util::AxonProtocol;
use sidecar_util::http::SubmissionState;
use subxt::dynamic::Value;

use super::lab::{Lab, NETUID, account, alice, intent, set_weights, submit};

fn scores(mecid: Option<u8>) -> Request {
    Request::Weights(Weights::from_scores(NETUID, mecid, &[1, 2], &[0.5, 1.0], 0).unwrap())
}

/// Runs with each type that chains have used for netuids.
async fn weights_are_set(netuid_type: &str) {
    let lab = Lab::start(&json!({}), &["--netuid-type", netuid_type]);
    let submitter = lab.submitter();
    let receipt = submit(&submitter, "plain", set_weights(&[1, 2], &[100, 200])).await.unwrap();
    assert!(receipt.finalized && receipt.has_event("SubtensorModule", "WeightsSet"), "{receipt:?}");
    assert_eq!(lab.weights(1).await, [(1, 32768), (2, 65535)]);

    let done = submitter.handle().submit(intent("scores", scores(None))).await.unwrap();
    assert_eq!((done.call.as_str(), done.state), ("set_weights", SubmissionState::Finalized));
    assert_eq!(lab.weights(1).await, [(1, 32768), (2, 65535)]);
    submit(&submitter, "mechanism", scores(Some(1))).await.unwrap();
    assert_eq!(lab.weights(4097).await, [(1, 32768), (2, 65535)]);
    let error = submit(&submitter, "no mechanism", scores(Some(2))).await.unwrap_err();
    assert_eq!(error.chain_error(), Some("MechanismDoesNotExist"), "{error}");

    let commitment = |fields| Request::Commitment { netuid: NETUID, fields, timelocked: None };
    let raw = CommitmentField::Raw(b"model v1".to_vec());
    submit(&submitter, "one field", commitment(vec![raw.clone()])).await.unwrap();
    let keys = || vec![Value::u128(1), account(&alice().hotkey())];
    let shown = async || lab.value::<Value>("Commitments", "CommitmentOf", keys()).await.unwrap().to_string();
    assert!(shown().await.contains("Raw8"), "{}", shown().await);
    let fields = vec![CommitmentField::Sha256([7; 32]), raw, CommitmentField::Raw(vec![0; 128])];
    submit(&submitter, "three fields", commitment(fields)).await.unwrap();
    let shown = shown().await;
    assert!(shown.contains("Sha256") && shown.contains("Raw128"), "{shown}");
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn weights_and_commitments_work_with_numeric_netuids() {
    weights_are_set("u16").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lium_1135_weights_and_commitments_work_with_wrapped_netuids() {
    weights_are_set("newtype").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_axon_is_published_once_and_within_the_rate_limit() {
    let lab = Lab::start(&json!({ "serving_rate_limit": 1000 }), &[]);
    let submitter = lab.submitter();
    let serve = async |key: &str, port, allow_private| {
        let (ip, protocol) = ("10.0.0.1".parse().unwrap(), AxonProtocol::Tcp);
        let axon = AxonInfo { netuid: NETUID, ip, port, protocol, version: 7, allow_private };
        submitter.handle().submit(intent(key, Request::Axon(axon))).await
    };
    let error = serve("private", 8091, false).await.unwrap_err();
    assert!(error.to_string().contains("ip: `10.0.0.1`"), "{error}");

    let first = serve("first", 8091, true).await.unwrap();
    assert!(first.receipt.as_ref().unwrap().has_event("SubtensorModule", "AxonServed"));
    let shown = lab.value::<Value>("SubtensorModule", "Axons", vec![Value::u128(1), account(&alice().hotkey())]).await;
    let shown = shown.unwrap().to_string();
    assert!(shown.contains("port: 8091") && shown.contains("version: 7"), "{shown}");

    let again = serve("again", 8091, true).await.unwrap();
    assert_eq!((again.state, again.block, again.receipt), (SubmissionState::Unchanged, first.block, None));
    assert_eq!(serve("first", 8091, true).await.unwrap(), first, "a repeated key does not submit again");
    // A request without any effect leaves its key free.
    let error = serve("again", 8092, true).await.unwrap_err();
    assert_eq!(error.chain_error(), Some("ServingRateLimitExceeded"));
    let FailureClass::WaitBlocks(blocks) = error.class() else { panic!("{error}") };
    assert!((500..1000).contains(&blocks), "{blocks}");
    assert_eq!(lab.count("SubtensorModule", "AxonServed").await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_weights_under_a_used_key_are_rejected_and_equal_ones_are_one_commit() {
    let lab = Lab::start(&json!({ "commit_reveal": true }), &[]);
    let submitter = lab.submitter();
    let set = async |uid| submitter.handle().submit(intent("key", set_weights(&[uid], &[1]))).await;
    // Each encryption of the same weights gives another commit.
    let (first, second) = tokio::join!(set(1), set(1));
    let first = first.unwrap();
    assert_eq!(first, second.unwrap());
    for _ in 0..2 {
        let error = set(2).await.unwrap_err();
        assert!(matches!(error, SubmitError::KeyReused { .. }), "{error}");
    }
    assert_eq!(set(1).await.unwrap(), first);
    assert_eq!(lab.count("SubtensorModule", "TimelockedWeightsCommitted").await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_timelocked_commit_names_the_round_of_the_reveal_epoch() {
    let lab = Lab::start(&json!({ "commit_reveal": true, "tempo": 360 }), &[]);
    let submitter = lab.submitter();
    // The subnet is new. Its first epoch with this tempo gives the permit.
    lab.blocks(360);
    let now_ms = u64::try_from(std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    for (mecid, call) in [(None, "commit_timelocked_weights"), (Some(1), "commit_timelocked_mechanism_weights")] {
        let done = submitter.handle().submit(intent(call, scores(mecid))).await.unwrap();
        assert_eq!(done.call, call);
        let receipt = done.receipt.unwrap();
        assert!(receipt.has_event("SubtensorModule", "TimelockedWeightsCommitted"), "{receipt:?}");
        let reveal = done.reveal.unwrap();
        assert!((receipt.block..=receipt.block + 2 * 361).contains(&reveal.block), "{reveal:?} {receipt:?}");
        // The reveal is at most two tempos of 250 ms blocks away. With blocks of 12 s it would be more than an hour
        // away. Skipped blocks have moved the chain's time by 250 ms each.
        let latest = drand_round_at(now_ms + (2 * 360 + 400) * 250 + 60_000);
        assert!((drand_round_at(now_ms)..latest).contains(&reveal.round), "{reveal:?} {latest}");
    }
    assert_eq!(lab.count("SubtensorModule", "TimelockedWeightsCommitted").await, 2);
    submitter.shutdown().await;
}
