//! Tests of failures during a submission. Names with a number refer to the issue in which users reported the failure.
//!
//! Each test runs twice: directly, and through a gateway.

use std::io::{Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use serde_json::{Value as Json, json};
use sidecar_metagraph::extrinsics::{
    AttemptRecord, CallName, DecodedCall, FailureClass, Gate, GateError, Intent, OpenGate, Probe, Request, Step,
    SubmitConfig, SubmitError, Submitter, Wait,
};
use sidecar_metagraph::{ChainConfig, ChainConnection, Querier};
use sidecar_util::NetUid;
use sidecar_util::http::SubmissionState;
use subxt::dynamic::Value;

use super::ROUTE;
use super::lab::{Admin, Lab, NETUID, PATIENCE, Route, WATCHED, alice, charlie, commit, intent, set_weights, submit};

const WEIGHTS_SET: (&str, &str) = ("SubtensorModule", "WeightsSet");
const COMMITMENT: (&str, &str) = ("Commitments", "Commitment");

fn start(hyperparameters: &Json, args: &[&str]) -> Lab {
    Lab::start(hyperparameters, args).with_route(ROUTE)
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_arena_135_an_outdated_transaction_is_signed_again() {
    let lab = start(&json!({}), &[]);
    lab.fault(&json!({ "kind": "pool_error", "code": 1010, "times": 2 }));
    let submitter = lab.submitter();
    submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn subtensor_641_a_low_priority_causes_no_second_submission() {
    let lab = start(&json!({}), &[]);
    lab.fault(&json!({ "kind": "pool_error", "code": 1014, "times": 1 }));
    let submitter = lab.submitter();
    submit(&submitter, "once", set_weights(&[1], &[1])).await.unwrap();
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    // If another signer always pays more, the submitter reports this and stops.
    lab.fault(&json!({ "kind": "pool_error", "code": 1014 }));
    let error = submit(&submitter, "never", set_weights(&[2], &[1])).await.unwrap_err();
    assert_eq!(error.chain_error(), Some("PriorityTooLow"), "{error}");
    assert!(error.remedy().contains("second process"), "{error}");
    lab.lift("pool_error");
    submit(&submitter, "never", set_weights(&[2], &[1])).await.unwrap();
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 2);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn masa_49_weights_wait_for_the_rate_limit() {
    let lab = start(&json!({ "weights_rate_limit": 500 }), &[]);
    let submitter = lab.submitter();
    submit(&submitter, "first", set_weights(&[1], &[1])).await.unwrap();
    let error = submit(&submitter, "too soon", set_weights(&[2], &[1])).await.unwrap_err();
    let FailureClass::WaitBlocks(blocks) = error.class() else { panic!("{error:?}") };
    assert!((1..500).contains(&blocks), "{blocks}");
    // After the reported number of blocks the call succeeds.
    lab.blocks(u32::try_from(blocks).unwrap());
    submit(&submitter, "too soon", set_weights(&[2], &[1])).await.unwrap();
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 2);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bittensor_2444_waiting_for_inclusion_has_a_limit() {
    let lab = start(&json!({}), &[]);
    let config = SubmitConfig { patience: Duration::from_secs(2), ..lab.config() };
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    lab.fault(&json!({ "kind": "stall" }));
    let error = submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap_err();
    assert!(matches!(error, SubmitError::Pending { .. }), "{error}");
    lab.lift("stall");
    let mut answer = Err(error);
    while let Err(SubmitError::Pending { .. }) = answer {
        answer = submitter.handle().submit(intent("a", set_weights(&[1], &[1]))).await;
    }
    answer.unwrap();
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dippy_126_a_timeout_of_the_caller_causes_no_second_submission() {
    let lab = start(&json!({}), &[]);
    let submitter = lab.submitter();
    let handle = submitter.handle();
    lab.fault(&json!({ "kind": "stall" }));
    // The caller gives up twice at different steps of the submission, and then tries again.
    for patience_ms in [3, 600] {
        let asked = handle.submit(intent("a", set_weights(&[1], &[1])));
        assert!(tokio::time::timeout(Duration::from_millis(patience_ms), asked).await.is_err());
    }
    lab.lift("stall");
    submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    lab.blocks(3);
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leadpoet_69_weights_are_set_although_an_endpoint_times_out() {
    let lab = start(&json!({}), &[]);
    // The first endpoint is closed. The first socket of the second one stops responding during the submission.
    let dead = tokio::net::TcpSocket::new_v4().unwrap();
    dead.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let dead_endpoint = format!("ws://{}", dead.local_addr().unwrap());
    lab.fault(&json!({ "kind": "half_open", "after_replies": 12, "times": 1 }));
    let endpoints = vec![dead_endpoint.into(), lab.endpoint.as_str().into()];
    // A gateway finds the dead socket with pings, which takes 40 seconds however fast the blocks are.
    let config = SubmitConfig { endpoints, patience: PATIENCE + Duration::from_secs(40), ..lab.config() };
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    submitter.handle().submit(intent("a", set_weights(&[1], &[1]))).await.unwrap();
    assert!(lab.has_struck("half_open"));
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_socket_at_any_response_causes_no_second_submission() {
    let lab = start(&json!({}), &[]);
    // The first responses belong to the connection, the next ones to the checks, to signing and sending, and the rest to
    // inclusion.
    let cuts: Vec<u32> = (4..=22).collect();
    let mut struck = 0;
    for cut in &cuts {
        lab.disconnect_all();
        lab.fault(&json!({ "kind": "drop", "after_replies": cut, "times": 1 }));
        let submitter = lab.submitter();
        submit(&submitter, &format!("cut {cut}"), set_weights(&[1], &[1])).await.unwrap();
        submitter.shutdown().await;
        struck += usize::from(lab.has_struck("drop"));
    }
    // A quick submission can end before the last cuts.
    assert!(struck >= cuts.len() / 2, "{struck} of {}", cuts.len());
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, cuts.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rate_limited_endpoint_gets_each_submission_once() {
    // Each block that may contain the extrinsic needs a call. With fast blocks, one call per second would not be
    // enough.
    let lab = start(&json!({}), &["--block-time", "4s"]);
    lab.fault(&json!({ "kind": "rate_limit", "per_second": 1 }));
    let submitter = lab.submitter();
    let included = |key: &str| Intent { wait: Wait::Included, ..intent(key, commit("model")) };
    submitter.handle().submit(included("first")).await.unwrap();
    assert!(lab.struck("rate_limit") > 0);
    // A busy machine can move two calls into the same second. Without the limiter, all calls would come at once.
    lab.fault(&json!({ "kind": "rate_limit", "per_second": 3 }));
    let struck = lab.struck("rate_limit");
    submitter.handle().submit(included("second")).await.unwrap();
    // A gateway keeps testing the limit, and repeats what is refused.
    if ROUTE == Route::Direct {
        assert_eq!(lab.struck("rate_limit"), struck, "later calls respect the limit");
    }
    lab.lift("rate_limit");
    // The same key does not submit again. This call waits for the final block, which is counted below.
    submit(&submitter, "second", commit("model")).await.unwrap();
    assert_eq!(lab.count(COMMITMENT.0, COMMITMENT.1).await, 2);
    submitter.shutdown().await;
}

/// The extrinsic leaves with the last round trip.
#[tokio::test(flavor = "multi_thread")]
async fn submission_at_a_distant_endpoint_needs_few_round_trips() {
    let lab = start(&json!({}), &["--block-time", "4s"]);
    let querier = Querier::spawn(ChainConfig {
        genesis_hash: Some(lab.genesis_hash),
        ..ChainConfig::new(vec![lab.endpoint.as_str().into()], NETUID)
    });
    querier.watch().wait_for(|view| view.is_synced()).await.unwrap();
    let config = SubmitConfig { reader: Some(querier.handle()), ..lab.config() };
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    submitter.handle().check(WATCHED).await.unwrap();
    let delay = Duration::from_millis(600);
    for (request, round_trips) in [(commit("model"), 3), (set_weights(&[1], &[1]), 4)] {
        // A busy machine only adds time, so the fastest submission shows the number of round trips.
        let mut times = Vec::new();
        while times.last().is_none_or(|spent| *spent >= (round_trips + 1) * delay) {
            assert!(times.len() < 10, "{request:?}: {times:?}");
            lab.fault(&json!({ "kind": "slow", "delay_ms": delay.as_millis() }));
            let (key, started) = (format!("{round_trips}/{}", times.len()), Instant::now());
            submitter.handle().submit(Intent { wait: Wait::Sent, ..intent(&key, request.clone()) }).await.unwrap();
            times.push(started.elapsed());
            lab.lift("slow");
            lab.blocks(3);
            submit(&submitter, &key, request.clone()).await.unwrap();
        }
        // A gateway answers some of the calls from memory.
        if ROUTE == Route::Direct {
            assert!(times.iter().all(|spent| *spent >= round_trips * delay), "{request:?}: {times:?}");
        }
    }
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_submitter_also_respects_retry_after() {
    let lab = start(&json!({}), &[]);
    let limited = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("ws://{}", limited.local_addr().unwrap());
    let asked = Arc::new(AtomicU32::new(0));
    let counted = asked.clone();
    std::thread::spawn(move || {
        for stream in limited.incoming().map_while(Result::ok) {
            counted.fetch_add(1, Ordering::SeqCst);
            let mut request = [0; 4096];
            let _ = (&stream).read(&mut request);
            let answer = "HTTP/1.1 429 Too Many Requests\r\nRetry-After: 240\r\nContent-Length: 0\r\n\r\n";
            let _ = (&stream).write_all(answer.as_bytes());
        }
    });
    let config =
        SubmitConfig { endpoints: vec![endpoint.clone().into(), lab.endpoint.as_str().into()], ..lab.config() };
    for key in ["a", "b"] {
        // The limiters outlive the submitter, as after a change of the Network.
        let submitter = Submitter::spawn(config.clone(), alice(), Arc::new(OpenGate)).unwrap();
        submit(&submitter, key, set_weights(&[1], &[1])).await.unwrap();
        submitter.shutdown().await;
    }
    assert_eq!(asked.load(Ordering::SeqCst), 1);
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn template_133_commitment_rate_limit() {
    let lab = start(&json!({ "tempo": 360 }), &[]);
    lab.sudo("Commitments", "set_max_space", vec![("new_limit", Value::u128(150))]).await;
    let submitter = lab.submitter();
    // The first commitments of an epoch fit, later ones do not.
    let mut answers = Vec::new();
    for i in 0..3 {
        answers.push(submit(&submitter, &format!("{i}"), commit(&format!("model 100{i}"))).await);
    }
    let error = answers.into_iter().find_map(Result::err).expect("one commitment exceeds the limit");
    assert_eq!(error.chain_error(), Some("SpaceLimitExceeded"), "{error}");
    assert!(matches!(error.class(), FailureClass::WaitBlocks(1..=361)), "{error:?}");
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pool_rejections_are_classified_and_do_not_use_up_the_key() {
    let lab = start(&json!({ "weights_rate_limit": 100 }), &[]);
    let submitter = lab.submitter();
    let check = async |fault: Json, name: &str, right: fn(FailureClass) -> bool| {
        lab.fault(&fault);
        let error = submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap_err();
        assert!(matches!(error, SubmitError::Refused { .. }), "{error:?}");
        assert_eq!(error.chain_error(), Some(name), "{error}");
        assert!(right(error.class()), "{error:?}");
    };
    let fault = |code, custom: Json| json!({ "kind": "pool_error", "code": code, "custom": custom, "times": 1 });
    check(fault(1010, 6.into()), "RateLimitExceeded", |class| matches!(class, FailureClass::WaitBlocks(_))).await;
    check(fault(1010, 12.into()), "ServingRateLimitExceeded", |class| matches!(class, FailureClass::WaitBlocks(_)))
        .await;
    check(fault(1010, 1.into()), "StakeAmountTooLow", |class| class == FailureClass::Configuration).await;
    check(fault(1010, 10.into()), "HotKeyNotRegisteredInNetwork", |class| class == FailureClass::Stop).await;
    check(fault(1010, 99.into()), "Custom99", |class| class == FailureClass::Stop).await;
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 0);
    submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_that_failed_in_its_block_is_not_sent_again() {
    let lab = start(&json!({}), &[]);
    // Only the block itself shows that this account has no neuron.
    let config = SubmitConfig { journal_dir: lab.directory.path().join("charlie"), ..lab.config() };
    let submitter = Submitter::spawn(config.clone(), charlie(), Arc::new(OpenGate)).unwrap();
    let failed = async |submitter: &Submitter| {
        let error = submit(submitter, "a", commit("model")).await.unwrap_err();
        assert_eq!(error.chain_error(), Some("AccountNotAllowedCommit"), "{error}");
        assert_eq!(error.class(), FailureClass::Stop);
        assert!(error.remedy().contains("register"), "{error}");
    };
    failed(&submitter).await;
    failed(&submitter).await;
    submitter.shutdown().await;
    let submitter = Submitter::spawn(config, charlie(), Arc::new(OpenGate)).unwrap();
    failed(&submitter).await;
    assert_eq!(lab.count("System", "ExtrinsicFailed").await, 1);
    let error = submit(&submitter, "a", commit("another model")).await.unwrap_err();
    assert!(matches!(error, SubmitError::KeyReused { .. }), "{error}");
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reorganisation_neither_loses_nor_repeats_an_extrinsic() {
    // The test makes all blocks, so the one with the extrinsic is still the newest at the reorganisation.
    let lab = start(&json!({}), &["--block-time", "3600s", "--finality-lag", "6"]);
    // The permit must be in a final block.
    lab.blocks(6);
    let submitter = lab.submitter();
    let handle = submitter.handle();
    let weights = |wait| Intent { wait, ..intent("a", set_weights(&[1], &[1])) };
    let sent = handle.submit(weights(Wait::Sent)).await.unwrap();
    assert_eq!((sent.state, sent.block), (SubmissionState::Sent, None));
    lab.blocks(1);
    let first = handle.submit(weights(Wait::Included)).await.unwrap();
    assert_eq!((first.extrinsic_hash, first.state), (sent.extrinsic_hash, SubmissionState::Included));
    let known = handle.submit(weights(Wait::Sent)).await.unwrap();
    assert_eq!(known, first, "the known block is returned");
    lab.admin().post("/reorg", &json!({ "blocks": 3 }));
    lab.blocks(10);
    let last = submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    assert!(last.finalized);
    assert_ne!(first.receipt.unwrap().block_hash, last.block_hash);
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fiber_5_3_10_wait_sent_returns_rejections_and_submits_once() {
    let lab = start(&json!({}), &[]);
    lab.fault(&json!({ "kind": "pool_error", "code": 1010, "times": 2 }));
    let submitter = lab.submitter();
    let sent = |key| Intent { wait: Wait::Sent, ..intent(key, set_weights(&[1], &[1])) };
    // The caller gets a result only after the pool has accepted the extrinsic.
    let first = submitter.handle().submit(sent("a")).await.unwrap();
    assert!(lab.has_struck("pool_error"));
    let again = submitter.handle().submit(sent("a")).await.unwrap();
    let done = submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    assert_eq!((Some(done.extrinsic_hash), done.finalized), (first.extrinsic_hash, true), "{again:?}");
    // Callers that wait only for the pool also get its final rejection.
    lab.fault(&json!({ "kind": "pool_error", "code": 1014 }));
    let error = submitter.handle().submit(sent("b")).await.unwrap_err();
    assert_eq!(error.chain_error(), Some("PriorityTooLow"), "{error}");
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extrinsic_that_never_reached_the_node_is_sent_again() {
    let lab = start(&json!({}), &[]);
    // Without blocks the era cannot end, so only the same bytes can reach the pool.
    lab.fault(&json!({ "kind": "stall" }));
    lab.fault(&json!({ "kind": "drop", "methods": ["author_submit"], "times": 1 }));
    let submitter = lab.submitter();
    submitter.handle().submit(Intent { wait: Wait::Sent, ..intent("a", set_weights(&[1], &[1])) }).await.unwrap();
    assert!(lab.has_struck("drop"));
    lab.has_extrinsic().await;
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn weights_are_set_in_full_blocks() {
    let lab = start(&json!({}), &[]);
    lab.fault(&json!({ "kind": "large_header", "transactions": 300 }));
    let submitter = lab.submitter();
    submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_read_does_not_delay_weights() {
    let lab = start(&json!({}), &[]);
    lab.fault(&json!({ "kind": "storage_limit", "per_second": 0, "methods": ["state_getKeys"], "retry_after": 600 }));
    let config = lab.config();
    let endpoint = &config.endpoints[0];
    let reader = ChainConnection::open(endpoint, config.limiters.of(endpoint)).await.unwrap().rpc_client();
    // Directly the read fails, and in a gateway it waits for the end of the pause.
    tokio::spawn(async move { reader.request::<Json>("state_getKeys", subxt::rpcs::rpc_params!["0x26"]).await });
    let started = Instant::now();
    while lab.struck("storage_limit") == 0 {
        assert!(started.elapsed() < PATIENCE, "the read was not refused");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_reveal_round_is_signed_again_only_if_it_can_change() {
    let lab = start(&json!({ "commit_reveal": true }), &[]);
    let arguments = json!({ "netuid": 1, "commit": "0x00", "reveal_round": 1, "commit_reveal_version": 4 });
    let call = DecodedCall { name: CallName::find("SubtensorModule.commit_timelocked_weights").unwrap(), arguments };
    let submitter = lab.submitter();
    lab.fault(&json!({ "kind": "pool_error", "custom": 15, "times": 2 }));
    let error = submit(&submitter, "of a program", Request::Call { netuid: NETUID, call }).await.unwrap_err();
    assert_eq!((error.chain_error(), lab.struck("pool_error")), (Some("InvalidRevealRound"), 1), "{error}");
    submit(&submitter, "own", set_weights(&[1], &[1])).await.unwrap();
    assert!(lab.has_struck("pool_error"));
    submitter.shutdown().await;
}

/// Changes the chain once, right after a step.
struct Meanwhile {
    step: Step,
    done: AtomicBool,
    act: Box<dyn Fn() + Send + Sync>,
}

impl Meanwhile {
    fn at(step: Step, act: impl Fn() + Send + Sync + 'static) -> Arc<dyn Probe> {
        Arc::new(Self { step, done: AtomicBool::new(false), act: Box::new(act) })
    }
}

impl Probe for Meanwhile {
    fn kill_after(&self, step: Step) -> bool {
        if step == self.step && !self.done.swap(true, Ordering::SeqCst) {
            (self.act)();
        }
        false
    }
}

async fn survives(act: impl Fn(&Admin) + Send + Sync + 'static, step: Step, era_blocks: u64) {
    let lab = start(&json!({}), &[]);
    let admin = lab.admin();
    let config = SubmitConfig { probe: Some(Meanwhile::at(step, move || act(&admin))), era_blocks, ..lab.config() };
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    let receipt = submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    assert!(receipt.has_event(WEIGHTS_SET.0, WEIGHTS_SET.1), "{receipt:?}");
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_between_signing_and_sending_is_signed_again() {
    survives(|admin| admin.post("/upgrade", &Json::Null), Step::Sending, 64).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_of_an_upgrade_block_are_decoded_with_the_old_runtime() {
    survives(|admin| admin.post("/upgrade", &Json::Null), Step::Sent, 64).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extrinsic_that_expired_before_sending_is_signed_again() {
    survives(|admin| admin.post("/blocks", &json!({ "blocks": 20 })), Step::Sending, 8).await;
}

/// A gate that denies all requests from the nth one on.
struct NoAt {
    asked: AtomicU32,
    no_from: AtomicU32,
}

impl NoAt {
    fn new(no_from: u32) -> Arc<Self> {
        Arc::new(Self { asked: AtomicU32::new(0), no_from: no_from.into() })
    }

    /// Denies all further requests.
    fn close(&self) {
        self.no_from.store(0, Ordering::SeqCst);
    }

    fn asked(&self) -> u32 {
        self.asked.load(Ordering::SeqCst)
    }

    /// Waits until the submitter has asked this many times.
    async fn is_asked(&self, times: u32) {
        let asked = async {
            while self.asked() < times {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, asked).await.unwrap();
    }
}

#[async_trait]
impl Gate for NoAt {
    async fn permit(&self, _call: &str, _netuid: NetUid, _attempt: Option<&AttemptRecord>) -> Result<(), GateError> {
        let asked = self.asked.fetch_add(1, Ordering::SeqCst);
        if asked < self.no_from.load(Ordering::SeqCst) {
            return Ok(());
        }
        Err(GateError { reason: "another process signs for this hotkey".to_owned(), class: FailureClass::Stop })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_denied_request_is_neither_signed_nor_sent() {
    let lab = start(&json!({}), &[]);
    for no_from in [0, 1] {
        let config = SubmitConfig { journal_dir: lab.directory.path().join(no_from.to_string()), ..lab.config() };
        let gate = NoAt::new(no_from);
        let submitter = Submitter::spawn(config.clone(), alice(), gate.clone()).unwrap();
        let error = submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap_err();
        assert!(matches!(error, SubmitError::Gate { .. }), "{error}");
        assert_eq!(error.class(), FailureClass::Stop);
        assert_eq!(gate.asked.load(Ordering::SeqCst), no_from + 1);
        submitter.shutdown().await;
    }
    lab.blocks(3);
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn weights_that_were_sent_are_not_reported_as_denied() {
    let lab = start(&json!({}), &[]);
    let gate = NoAt::new(u32::MAX);
    let submitter = Submitter::spawn(lab.config(), alice(), gate.clone()).unwrap();
    lab.fault(&json!({ "kind": "stall" }));
    let answer = submit(&submitter, "a", set_weights(&[1], &[1]));
    let reconnected = async {
        lab.has_extrinsic().await;
        gate.close();
        let asked = gate.asked();
        lab.disconnect_all();
        gate.is_asked(asked + 1).await;
        lab.lift("stall");
    };
    let (receipt, ()) = tokio::join!(answer, reconnected);
    assert!(receipt.unwrap().has_event(WEIGHTS_SET.0, WEIGHTS_SET.1));
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_extrinsic_that_the_pool_bans_is_signed_again() {
    let lab = start(&json!({}), &[]);
    lab.fault(&json!({ "kind": "pool_error", "code": 1012, "times": 1 }));
    let submitter = lab.submitter();
    submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    assert!(lab.has_struck("pool_error"));
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_signed_for_a_client_that_has_left() {
    let lab = start(&json!({}), &["--block-time", "1s"]);
    // The pool rejects each extrinsic, and each block leads to a new signature.
    lab.fault(&json!({ "kind": "pool_error", "code": 1010 }));
    let gate = NoAt::new(u32::MAX);
    let submitter = Submitter::spawn(lab.config(), alice(), gate.clone()).unwrap();
    let handle = submitter.handle();
    tokio::select! {
        answer = handle.submit(intent("a", set_weights(&[1], &[1]))) => panic!("{answer:?}"),
        () = gate.is_asked(4) => {}
    }
    let ended = async {
        loop {
            let [submission] = handle.submissions().await.unwrap().try_into().unwrap();
            if submission.state == SubmissionState::Failed {
                return submission;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let submission = tokio::time::timeout(PATIENCE, ended).await.unwrap();
    assert_eq!(submission.problem.unwrap().0, "Abandoned");
    // With a client, there are eight signatures and transmissions.
    let asked = gate.asked.load(Ordering::SeqCst);
    assert!(asked < 16, "{asked}");
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn weights_that_come_too_early_do_not_delay_a_commitment() {
    let lab = start(&json!({ "weights_rate_limit": 500 }), &[]);
    let submitter = lab.submitter();
    let (first, early, commitment) = tokio::join!(
        submit(&submitter, "first", set_weights(&[1], &[1])),
        submit(&submitter, "early", set_weights(&[2], &[1])),
        submit(&submitter, "commitment", commit("model")),
    );
    let (first, commitment) = (first.unwrap(), commitment.unwrap());
    assert_eq!(early.unwrap_err().chain_error(), Some("SettingWeightsTooFast"));
    // The early weights could be set 500 blocks after the first ones.
    assert!(commitment.block < first.block + 500, "{} {}", first.block, commitment.block);
    submitter.shutdown().await;
}

/// Two nodes of the same chain. The first one responds, but has no new blocks.
async fn reaches_the_node_with_new_blocks(has_reader: bool) {
    let (stalled, lab) = (start(&json!({}), &[]), start(&json!({}), &[]));
    assert_eq!(stalled.genesis_hash, lab.genesis_hash);
    stalled.fault(&json!({ "kind": "stall" }));
    let endpoints = vec![stalled.endpoint.as_str().into(), lab.endpoint.as_str().into()];
    let querier = has_reader.then(|| {
        Querier::spawn(ChainConfig {
            genesis_hash: Some(lab.genesis_hash),
            min_interval: Duration::from_millis(100),
            ..ChainConfig::new(endpoints.clone(), NETUID)
        })
    });
    let reader = querier.as_ref().map(Querier::handle);
    let submitter =
        Submitter::spawn(SubmitConfig { endpoints, reader, ..lab.config() }, alice(), Arc::new(OpenGate)).unwrap();
    submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 1);
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn weights_leave_a_node_without_new_blocks() {
    reaches_the_node_with_new_blocks(false).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn weights_follow_the_reader_to_a_node_with_new_blocks() {
    reaches_the_node_with_new_blocks(true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endpoint_of_another_chain_does_not_fail_a_submission() {
    let (other, lab) = (start(&json!({ "tempo": 11 }), &[]), start(&json!({}), &[]));
    assert_ne!(other.genesis_hash, lab.genesis_hash);
    let endpoints = vec![other.endpoint.as_str().into(), lab.endpoint.as_str().into()];
    let submitter = Submitter::spawn(SubmitConfig { endpoints, ..lab.config() }, alice(), Arc::new(OpenGate)).unwrap();
    submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap();
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_genesis_is_reported() {
    let lab = start(&json!({}), &[]);
    let expected = sidecar_util::BlockHash([1; 32]);
    let config = SubmitConfig { genesis_hash: Some(expected), ..lab.config() };
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    let error = submit(&submitter, "a", set_weights(&[1], &[1])).await.unwrap_err();
    assert!(matches!(error, SubmitError::Genesis { found, .. } if found == lab.genesis_hash), "{error}");
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parallel_intents_are_each_submitted_once() {
    let lab = start(&json!({}), &[]);
    let submitter = lab.submitter();
    let all = (0..12).map(|i| submit(&submitter, if i < 6 { "same" } else { KEYS[i] }, set_weights(&[1], &[1])));
    for answer in futures::future::join_all(all).await {
        answer.unwrap();
    }
    assert_eq!(lab.count(WEIGHTS_SET.0, WEIGHTS_SET.1).await, 7);
    assert!(submitter.handle().submissions().await.unwrap().iter().all(|one| one.state == SubmissionState::Finalized));
    submitter.shutdown().await;
}

const KEYS: [&str; 12] = ["0", "1", "2", "3", "4", "5", "6", "7", "8", "9", "10", "11"];
