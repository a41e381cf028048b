use std::collections::VecDeque;
use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};

use http::{Method, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use sidecar_metagraph::extrinsics::{ForeignExtrinsic, NeuronPart};
use sidecar_util::{Hotkey, NetUid};

use super::*;
use crate::guard::ATTEMPTS_MAX;

/// A clock that follows tokio's, which tests pause.
struct TokioClock(tokio::time::Instant);

impl Clock for TokioClock {
    fn now(&self) -> Moment {
        let boot = self.0.elapsed() + Duration::from_secs(1000);
        Moment { boot, wall: boot }
    }
}

/// What the API server does with a request instead of answering it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Status(u16),
    /// No answer, and nothing done.
    Lost,
    /// Done, but no answer.
    AnswerLost,
}

/// An API server with one Lease, which checks versions as the real one does.
#[derive(Default)]
struct ApiServer {
    lease: Mutex<Option<Value>>,
    versions: AtomicU64,
    faults: Mutex<VecDeque<Fault>>,
    down: Mutex<Option<Fault>>,
    /// The fault of all writes, which then take a second.
    read_only: Mutex<Option<Fault>>,
    calls: Mutex<Vec<Method>>,
}

const PATH: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";

impl ApiServer {
    fn start() -> (Arc<Self>, Client) {
        let server = Arc::new(Self::default());
        let answering = server.clone();
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let server = answering.clone();
            async move { Ok::<_, Infallible>(server.answer(request).await) }
        });
        (server, Client::new(service, "default"))
    }

    async fn answer(&self, request: http::Request<Body>) -> Response<Body> {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        let bytes = request.into_body().collect_bytes().await.unwrap();
        self.calls.lock().push(method.clone());
        let write_fault = self.read_only.lock().filter(|_| method != Method::GET);
        if write_fault.is_some() {
            seconds(1).await;
        }
        let fault = write_fault.or(*self.down.lock()).or_else(|| self.faults.lock().pop_front());
        match fault {
            Some(Fault::Status(code)) => return respond(code, &failure(code)),
            Some(Fault::Lost) => return std::future::pending().await,
            Some(Fault::AnswerLost) | None => {}
        }
        let (code, body) = self.act(&method, &path, &bytes);
        if fault == Some(Fault::AnswerLost) {
            return std::future::pending().await;
        }
        respond(code, &body)
    }

    fn act(&self, method: &Method, path: &str, bytes: &[u8]) -> (u16, Value) {
        let mut lease = self.lease.lock();
        let body: Value = serde_json::from_slice(bytes).unwrap_or_default();
        let next = || (self.versions.fetch_add(1, Ordering::Relaxed) + 1).to_string();
        match (method.as_str(), &*lease) {
            ("GET", Some(found)) => {
                assert_eq!(path, format!("{PATH}/v1-signer"));
                (200, found.clone())
            }
            ("GET" | "PUT", None) => (404, failure(404)),
            ("POST", Some(_)) => (409, failure(409)),
            ("PUT", Some(found)) if found["metadata"]["resourceVersion"] != body["metadata"]["resourceVersion"] => {
                (409, failure(409))
            }
            ("POST" | "PUT", _) => {
                let mut body = body;
                body["metadata"]["resourceVersion"] = json!(next());
                *lease = Some(body.clone());
                (if method == Method::POST { 201 } else { 200 }, body)
            }
            _ => (405, failure(405)),
        }
    }

    fn spec(&self, field: &str) -> Value {
        self.lease.lock().as_ref().unwrap()["spec"][field].clone()
    }

    fn attempts(&self) -> Vec<AttemptRecord> {
        let lease = self.lease.lock();
        let annotation = &lease.as_ref().unwrap()["metadata"]["annotations"]["mycelium.network/attempts"];
        serde_json::from_str(annotation.as_str().unwrap()).unwrap()
    }

    /// Somebody else writes the lease.
    fn put(&self, spec: &Value) {
        let version = self.versions.fetch_add(1, Ordering::Relaxed) + 1;
        let metadata = json!({"name": "v1-signer", "namespace": "default", "resourceVersion": version.to_string()});
        *self.lease.lock() =
            Some(json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec}));
    }
}

fn failure(code: u16) -> Value {
    let reason = match code {
        403 => "Forbidden",
        404 => "NotFound",
        409 => "Conflict",
        429 => "TooManyRequests",
        _ => "InternalError",
    };
    let message = "as the test wants";
    json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": message, "reason": reason, "code": code})
}

fn respond(code: u16, body: &Value) -> Response<Body> {
    let status = StatusCode::from_u16(code).unwrap();
    Response::builder().status(status).body(serde_json::to_vec(body).unwrap().into()).unwrap()
}

/// One sidecar's lease and the task that keeps it.
struct Sidecar {
    lease: Arc<Lease>,
    stop: CancellationToken,
    task: tokio::task::JoinHandle<()>,
}

impl Sidecar {
    fn start(client: &Client, name: &str) -> Self {
        Self::start_with(client, name, Rules::KUBERNETES)
    }

    fn start_with(client: &Client, name: &str, rules: Rules) -> Self {
        let clock = Arc::new(TokioClock(tokio::time::Instant::now()));
        let lease = Arc::new(Lease::new(rules, name.to_owned(), clock));
        let stop = CancellationToken::new();
        let (kept, stopped) = (lease.clone(), stop.clone());
        let store = KubernetesStore::new(client.clone(), "default", "v1-signer", [1; 32].into());
        let task = tokio::spawn(async move { kept.keep(&store, stopped).await });
        Self { lease, stop, task }
    }

    /// Passes a check of the chain to the lease, and returns whether it reveals a second signer.
    fn check(&self, foreign: Option<ForeignExtrinsic>) -> bool {
        let mut check = SubnetCheck {
            block: 20,
            foreign: Vec::from_iter(foreign),
            other_weights: <_>::default(),
            own_weights: None,
            journal_problem: None,
            missing_grant: None,
            has_grant: true,
        };
        self.lease.note_check(Watched { netuid: NetUid(1), since: 8, checked: 20, for_successor: false }, &mut check);
        !check.foreign.is_empty()
    }

    fn reason(&self) -> &'static str {
        self.lease.held().map_or_else(|cause| cause.reason(), |_| "Held")
    }

    async fn held(&self) {
        tokio::time::timeout(Duration::from_mins(2), async {
            while self.lease.held().is_err() {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        })
        .await
        .unwrap_or_else(|_| panic!("never held: {:?}", self.lease.held()));
    }
}

/// The record of an extrinsic, in its stored format.
pub(super) fn attempt(nonce: u8) -> AttemptRecord {
    let record = json!({
        "request": "00".repeat(16), "made_at_s": 1_800_000_000, "call": "commit_timelocked_mechanism_weights",
        "reveal": {"round": 30_000_000, "block": 9_000_360}, "nonce": nonce, "birth": 9_000_000, "death": 9_000_016,
        "hash": format!("0x{}", hex::encode([nonce; 32])),
    });
    serde_json::from_value(record).unwrap()
}

/// A lease as left by a holder with no extrinsics in flight.
fn given_back() -> Value {
    json!({"holderIdentity": "", "leaseDurationSeconds": 1, "leaseTransitions": 1})
}

async fn seconds(count: u64) {
    tokio::time::sleep(Duration::from_secs(count)).await;
}

#[tokio::test(start_paused = true)]
async fn a_lease_that_nobody_made_is_made_and_then_renewed() {
    let (server, client) = ApiServer::start();
    let sidecar = Sidecar::start(&client, "a");
    seconds(1).await;
    assert_eq!(sidecar.reason(), "Held");
    assert_eq!((server.spec("holderIdentity"), server.spec("leaseTransitions")), (json!("a"), json!(1)));
    seconds(60).await;
    assert_eq!(sidecar.reason(), "Held");
    assert_eq!(sidecar.lease.tenure().unwrap().1, 1);
}

#[tokio::test(start_paused = true)]
async fn the_second_waits_for_the_first_and_takes_over_what_it_released() {
    let (server, client) = ApiServer::start();
    server.put(&given_back());
    let first = Sidecar::start(&client, "first");
    first.held().await;
    let second = Sidecar::start(&client, "second");
    seconds(120).await;
    assert_eq!((first.reason(), second.reason()), ("Held", "HeldByAnother"));
    first.stop.cancel();
    first.task.await.unwrap();
    assert_eq!((server.spec("holderIdentity"), server.spec("leaseDurationSeconds")), (json!(""), json!(1)));
    // The lease was released cleanly, so it is acquired at the next read.
    seconds(3).await;
    assert_eq!((first.lease.held(), second.reason()), (Err(NotHeld::Released), "Held"));
    assert_eq!(second.lease.tenure().unwrap().1, 3);
}

#[tokio::test(start_paused = true)]
async fn open_requests_reach_the_next_holder_only() {
    let (server, client) = ApiServer::start();
    let first = Sidecar::start(&client, "first");
    first.held().await;
    first.lease.hand_over("requests".to_owned());
    first.stop.cancel();
    first.task.await.unwrap();
    let annotation =
        || server.lease.lock().as_ref().unwrap()["metadata"]["annotations"]["mycelium.network/handover"].clone();
    assert_eq!(annotation(), json!("requests"));
    let second = Sidecar::start(&client, "second");
    second.held().await;
    assert_eq!((second.lease.take_handover().as_deref(), annotation()), (Some("requests"), Value::Null));
    assert_eq!(second.lease.take_handover(), None);
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_died_is_replaced_after_its_whole_duration_on_our_clock_only() {
    let (server, client) = ApiServer::start();
    // The holder's renewal time is old, but it comes from the holder's clock and so proves nothing.
    server.put(&json!({"holderIdentity": "dead", "leaseDurationSeconds": 40, "leaseTransitions": 4, "renewTime": "2020-01-01T00:00:00.000000Z"}));
    let sidecar = Sidecar::start(&client, "a");
    seconds(39).await;
    assert_eq!(sidecar.lease.held().unwrap_err(), NotHeld::Foreign { holder: "dead".into(), epoch: 4 });
    seconds(3).await;
    assert_eq!((sidecar.reason(), sidecar.lease.tenure().unwrap().1), ("Held", 5));
}

#[tokio::test(start_paused = true)]
async fn last_holder_sends_only_weights_without_the_api_server_and_none_after_a_refusal() {
    for (fault, refusal) in [(Fault::Lost, 401), (Fault::AnswerLost, 403), (Fault::Status(500), 403)] {
        let (server, client) = ApiServer::start();
        let sidecar = Sidecar::start(&client, "a");
        sidecar.held().await;
        sidecar.check(None);
        *server.down.lock() = Some(fault);
        sidecar.lease.permit_extrinsic(&attempt(1)).await.unwrap();
        let other = Sidecar::start(&client, "b");
        seconds(600).await;
        sidecar.lease.permit_extrinsic(&attempt(2)).await.unwrap();
        assert!(sidecar.lease.permit_call("serve_axon").is_err() && other.lease.permit_call("set_weights").is_err());
        for fault in [Fault::Status(refusal), fault] {
            *server.down.lock() = Some(fault);
            seconds(10).await;
            assert!(sidecar.lease.permit_call("set_weights").is_err(), "{fault:?}");
        }
        *server.down.lock() = None;
        sidecar.held().await;
        assert_eq!(server.attempts(), [attempt(1), attempt(2)]);
    }
}

#[tokio::test(start_paused = true)]
async fn only_weights_of_a_predecessor_that_can_still_run_do_not_stop_later_holders() {
    for (holder, has_weights, stops) in
        [("p_1@x", true, false), ("p_1", true, false), ("p_1@x", false, true), ("p_1@y", true, true), ("", true, true)]
    {
        let (server, client) = ApiServer::start();
        server.put(&json!({"holderIdentity": holder, "leaseTransitions": 1}));
        for name in ["p_2@y", "p_3@y"] {
            let sidecar = Sidecar::start(&client, name);
            sidecar.held().await;
            let part = if has_weights { NeuronPart::Weights(0) } else { NeuronPart::Axon };
            assert_eq!(sidecar.check(Some(ForeignExtrinsic { block: 19, part })), stops, "{holder} {name}");
            assert_eq!(sidecar.lease.predecessor_report().is_none(), stops);
            sidecar.lease.acknowledge_predecessor();
            assert_eq!(sidecar.lease.predecessor_report(), None);
            sidecar.stop.cancel();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn later_holders_learn_that_hashes_were_signed() {
    let (_server, client) = ApiServer::start();
    for (name, expected) in [("a", false), ("b", true), ("c", true)] {
        let sidecar = Sidecar::start(&client, name);
        sidecar.held().await;
        assert_eq!(sidecar.lease.has_signed_hashes(), expected, "{name}");
        if name == "a" {
            sidecar.lease.note_signed_hashes();
        }
        seconds(20).await;
        sidecar.task.abort();
    }
}

#[tokio::test(start_paused = true)]
async fn without_the_api_server_a_strict_lease_permits_messages_only() {
    for fault in [Fault::Lost, Fault::AnswerLost, Fault::Status(500), Fault::Status(503), Fault::Status(403)] {
        let (server, client) = ApiServer::start();
        let sidecar = Sidecar::start_with(&client, "a", Rules { is_strict: true, ..Rules::KUBERNETES });
        sidecar.held().await;
        sidecar.check(None);
        *server.down.lock() = Some(fault);
        assert_eq!(sidecar.lease.permit_extrinsic(&attempt(1)).await, Err(NotHeld::NotRecorded));
        let restarted = Sidecar::start(&client, "b");
        seconds(120).await;
        assert_eq!(sidecar.lease.permit_message().await, Ok(Permit { epoch: 1 }));
        assert_eq!(restarted.lease.permit_message().await, Ok(Permit { epoch: 0 }));
        let refused = sidecar.lease.permit_extrinsic(&attempt(1)).await.unwrap_err();
        let NotHeld::Unreachable { error } = refused else { panic!("{fault:?}: {refused:?}") };
        assert!(fault != Fault::Status(403) || error.contains("to get and update the Lease"), "{error}");
        *server.down.lock() = None;
        seconds(10).await;
        assert_eq!((sidecar.reason(), sidecar.lease.tenure().unwrap().1), ("Held", 1), "{fault:?}");
        assert!(matches!(restarted.lease.permit_message().await, Err(NotHeld::Foreign { .. })), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn first_message_waits_for_the_first_answer_of_the_api_server() {
    for (fault, epoch) in [(None, 1), (Some(Fault::Lost), 0)] {
        let (server, client) = ApiServer::start();
        *server.down.lock() = fault;
        let sidecar = Sidecar::start(&client, "a");
        assert_eq!(sidecar.reason(), "Starting");
        assert_eq!(sidecar.lease.permit_message().await, Ok(Permit { epoch }), "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn messages_are_signed_without_a_break_while_a_free_lease_cannot_be_written() {
    // The Lease was deleted, and the sidecar may not create it. Or it exists, and the disk of the API server is full or hangs.
    for (exists, fault) in [(false, Fault::Status(403)), (true, Fault::Status(500)), (true, Fault::Lost)] {
        let (server, client) = ApiServer::start();
        if exists {
            server.put(&json!({}));
        }
        *server.read_only.lock() = Some(fault);
        let sidecar = Sidecar::start(&client, "a");
        seconds(5).await;
        for _ in 0..100 {
            tokio::time::sleep(Duration::from_millis(300)).await;
            assert_eq!(sidecar.reason(), "LeaseUnreachable", "{fault:?}");
            assert_eq!(sidecar.lease.permit_message().await, Ok(Permit { epoch: 0 }), "{fault:?}");
            assert!(sidecar.lease.permit_extrinsic(&attempt(1)).await.is_err(), "{fault:?}");
        }
        *server.read_only.lock() = None;
        sidecar.held().await;
    }
}

#[tokio::test(start_paused = true)]
async fn single_failures_and_conflicts_do_not_end_signing() {
    for fault in [Fault::Lost, Fault::AnswerLost, Fault::Status(500), Fault::Status(409), Fault::Status(429)] {
        let (server, client) = ApiServer::start();
        let sidecar = Sidecar::start(&client, "a");
        sidecar.held().await;
        for _ in 0..20 {
            server.faults.lock().push_back(fault);
            for _ in 0..40 {
                seconds(1).await;
                assert!(sidecar.lease.held().is_ok(), "{fault:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_taken_away_by_hand_permits_no_more_extrinsic() {
    let (server, client) = ApiServer::start();
    let sidecar = Sidecar::start(&client, "a");
    sidecar.held().await;
    server.put(&json!({"holderIdentity": "b", "leaseDurationSeconds": 15, "leaseTransitions": 9}));
    assert!(matches!(sidecar.lease.permit_extrinsic(&attempt(1)).await, Err(NotHeld::Foreign { .. })));
    assert_eq!(sidecar.reason(), "HeldByAnother");
    seconds(32).await;
    assert_eq!((sidecar.reason(), sidecar.lease.tenure().unwrap().1), ("Held", 10));
}

#[tokio::test(start_paused = true)]
async fn extrinsics_are_recorded_before_they_are_permitted_and_the_next_holder_inherits_them() {
    let (server, client) = ApiServer::start();
    let first = Sidecar::start(&client, "first");
    first.held().await;
    let all: Vec<AttemptRecord> = (0..20).map(attempt).collect();
    for attempt in &all {
        first.lease.permit_extrinsic(attempt).await.unwrap();
        assert_eq!(server.attempts().last(), Some(attempt));
    }
    // As after a crash: nothing is given back.
    first.task.abort();
    let second = Sidecar::start(&client, "second");
    second.held().await;
    assert_eq!(second.lease.attempts(), all[all.len() - ATTEMPTS_MAX..]);
    second.lease.forget(all[19].hash);
    second.lease.permit_extrinsic(&attempt(20)).await.unwrap();
    assert_eq!(server.attempts()[ATTEMPTS_MAX - 2..], [attempt(18), attempt(20)]);
}

#[tokio::test(start_paused = true)]
async fn extrinsics_of_open_requests_stay_in_a_full_lease() {
    let (server, client) = ApiServer::start();
    let sidecar = Sidecar::start(&client, "first");
    sidecar.held().await;
    let all: Vec<AttemptRecord> = (0..40).map(attempt).collect();
    for attempt in &all {
        sidecar.lease.keep_attempts(&[all[3].hash, all[1].hash]);
        sidecar.lease.permit_extrinsic(attempt).await.unwrap();
    }
    assert_eq!(server.attempts().len(), ATTEMPTS_MAX);
    assert_eq!(server.attempts()[ATTEMPTS_MAX - 4..], [attempt(38), attempt(1), attempt(3), attempt(39)]);
}

#[tokio::test(start_paused = true)]
async fn holder_writes_its_extrinsics_into_a_deleted_or_restored_lease_again() {
    let (server, client) = ApiServer::start();
    let sidecar = Sidecar::start(&client, "a");
    sidecar.held().await;
    let backup = server.lease.lock().as_ref().unwrap()["spec"].clone();
    sidecar.lease.permit_extrinsic(&attempt(1)).await.unwrap();
    // Restored, created again by the operator, and missing.
    for spec in [Some(backup), Some(Value::Null), None] {
        spec.map_or_else(|| *server.lease.lock() = None, |spec| server.put(&spec));
        seconds(20).await;
        assert_eq!((sidecar.reason(), server.attempts()), ("Held", vec![attempt(1)]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_as_the_operator_makes_it_permits_an_extrinsic_at_once() {
    let (server, client) = ApiServer::start();
    server.put(&Value::Null);
    let sidecar = Sidecar::start(&client, "a");
    seconds(1).await;
    assert_eq!(sidecar.lease.permit_extrinsic(&attempt(1)).await, Ok(Permit { epoch: 1 }));
    assert!(!server.calls.lock().contains(&Method::POST), "it was there");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_annotation_is_named_with_its_fix() {
    let (server, client) = ApiServer::start();
    server.put(&given_back());
    server.lease.lock().as_mut().unwrap()["metadata"]["annotations"] = json!({"mycelium.network/attempts": "["});
    let sidecar = Sidecar::start(&client, "a");
    seconds(1).await;
    let error = sidecar.lease.held().unwrap_err().to_string();
    assert!(error.contains("mycelium.network/attempts") && error.contains("remove the annotation"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn labels_of_others_on_the_object_stay() {
    let (server, client) = ApiServer::start();
    server.put(&given_back());
    server.lease.lock().as_mut().unwrap()["metadata"]["labels"] = json!({"app": "x"});
    let sidecar = Sidecar::start(&client, "a");
    sidecar.held().await;
    assert_eq!(server.lease.lock().as_ref().unwrap()["metadata"]["labels"], json!({"app": "x"}));
    assert_eq!(server.spec("leaseTransitions"), json!(2));
}

#[tokio::test(start_paused = true)]
async fn a_sidecar_whose_hotkey_file_has_changed_does_not_sign_under_the_lease_of_the_earlier_hotkey() {
    for (hotkey, reason) in [([1; 32], "Held"), ([2; 32], "LeaseUnreachable")] {
        let (server, client) = ApiServer::start();
        server.put(&given_back());
        server.lease.lock().as_mut().unwrap()["metadata"]["labels"] =
            json!({"mycelium.network/hotkey": Hotkey::from(hotkey)});
        let sidecar = Sidecar::start(&client, "a");
        seconds(60).await;
        assert_eq!(sidecar.reason(), reason);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idle_sidecar_rarely_asks_the_api_server() {
    let (server, client) = ApiServer::start();
    server.put(&given_back());
    let first = Sidecar::start(&client, "first");
    first.held().await;
    let second = Sidecar::start(&client, "second");
    seconds(600).await;
    second.stop.cancel();
    second.task.await.unwrap();
    assert_eq!((first.reason(), first.lease.tenure().unwrap().1), ("Held", 2));

    server.calls.lock().clear();
    seconds(600).await;
    let calls = server.calls.lock().clone();
    assert!(calls.len() < 40 && calls.iter().all(|method| method == Method::PUT), "{calls:?}");
}
