//! Tests store clients that stay within their permissions, but demand more memory or disk space than a member has.

use std::io::Read as _;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use futures::future::join_all;
use http::uri::PathAndQuery;
use serde_json::json;
use sidecar_consensus::free_space;
use sidecar_etcd::RawCodec;
use sidecar_etcd_api::etcdserverpb::kv_client::KvClient;
use sidecar_etcd_api::etcdserverpb::request_op::Request;
use sidecar_etcd_api::etcdserverpb::watch_client::WatchClient;
use sidecar_etcd_api::etcdserverpb::watch_request::RequestUnion;
use sidecar_etcd_api::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use sidecar_util::http::SignerState;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

use super::{KillOnDrop, has_leader};
use crate::chain::Devchain;
use crate::pod::{Pod, network_of_group};
use crate::support::{PATIENCE, pair, seed, until};

/// Two validators that own the store, and a miner that is connected to them.
struct Store {
    pods: [Pod; 2],
    miner: KvClient<Channel>,
    /// A key that the miner may write.
    answer: String,
    _processes: (KillOnDrop, Devchain),
}

impl Store {
    async fn start() -> Self {
        let chain = Devchain::start(&[(1, 50_000), (2, 9_000), (3, 0)]);
        let mut pods = [1, 2].map(|id| Pod::new("validator", id));
        let mut network = network_of_group(&chain, &pods);
        network.store.owners = pods.iter().map(|pod| pod.hotkey).collect();
        for pod in &mut pods {
            pod.configure(&network);
            pod.run();
        }
        pods.iter().for_each(has_leader);

        let (key, socket) = (pods[0].path("miner"), pods[0].path("miner.sock"));
        std::fs::write(&key, format!("0x{}", hex::encode(seed(3)))).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
        command.args(["store", "connect", "--group=test-group", "--log=error"]).arg("--hotkey-file").arg(key);
        command.args(pods.iter().map(|pod| format!("--validator={}@{}", pod.hotkey, pod.peer)));
        let connected = KillOnDrop(command.arg(format!("--listen=unix://{}", socket.display())).spawn().unwrap());
        until("the store", || UnixStream::connect(&socket).ok());

        let (mut miner, answer) = (KvClient::new(connect(&socket).await), format!("miners/{}/a", pair(3).hotkey()));
        miner.put(put(&answer, 0)).await.unwrap();
        Self { pods, miner, answer, _processes: (connected, chain) }
    }

    async fn validator(&self, number: usize) -> KvClient<Channel> {
        KvClient::new(connect(&self.pods[number].path("store.sock")).await)
    }

    /// A watch of `shared/` with previous values, on a connection of its own.
    async fn watch(&self, number: usize) -> Streaming<WatchResponse> {
        let create = WatchCreateRequest { key: "shared/".into(), range_end: "shared0".into(), ..<_>::default() };
        let create = RequestUnion::CreateRequest(WatchCreateRequest { prev_kv: true, ..create });
        let client = WatchClient::new(connect(&self.pods[number].path("store.sock")).await);
        let requests = futures::stream::iter([WatchRequest { request_union: Some(create) }]);
        let mut watch = client.max_decoding_message_size(usize::MAX).watch(requests).await.unwrap().into_inner();
        assert!(watch.message().await.unwrap().unwrap().created);
        watch
    }

    /// The most memory that each validator has had since its start, in MB.
    fn peaks_mb(&self) -> [u64; 2] {
        self.pods.each_ref().map(|pod| {
            let status = std::fs::read_to_string(format!("/proc/{}/status", pod.pid().unwrap())).unwrap();
            let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
            line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1000
        })
    }

    #[track_caller]
    fn assert_growth_below(&self, before: [u64; 2], max_mb: u64) {
        let after = self.peaks_mb();
        assert!(before.iter().zip(after).all(|(before, after)| after < before + max_mb), "{before:?} to {after:?} MB");
    }

    /// Number of log entries that the validators have proposed for clients.
    fn proposals(&self) -> u64 {
        let of_pod = |pod: &Pod| {
            let metrics = pod.metrics().unwrap();
            metrics
                .lines()
                .find_map(|line| line.strip_prefix("mycelium_sidecar_store_proposals_total "))
                .unwrap()
                .parse::<u64>()
                .unwrap()
        };
        self.pods.iter().map(of_pod).sum()
    }
}

async fn connect(socket: &Path) -> Channel {
    Endpoint::from_shared(format!("unix://{}", socket.display())).unwrap().connect().await.unwrap()
}

fn put(key: &str, bytes: usize) -> PutRequest {
    PutRequest { key: key.into(), value: vec![b'x'; bytes], ..PutRequest::default() }
}

fn transaction(operations: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = operations.into_iter().map(|request| RequestOp { request: Some(request) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

#[track_caller]
fn assert_refused<T>(result: Result<T, Status>, code: Code, text: &str) {
    let error = result.map(drop).unwrap_err();
    assert!(error.code() == code && error.message().contains(text), "{error:?}");
}

#[tokio::test]
async fn small_transaction_cannot_ask_for_much_memory() {
    let mut store = Store::start().await;
    let (before, mut validator) = (store.peaks_mb(), store.validator(1).await);

    // It returns a value that it sets itself, 4032 times.
    let read = Request::RequestRange(RangeRequest { key: store.answer.clone().into(), ..RangeRequest::default() });
    let reads = vec![Request::RequestTxn(transaction(vec![read; 64])); 63];
    let amplified = transaction([Request::RequestPut(put(&store.answer, 65_000))].into_iter().chain(reads));
    assert_refused(store.miner.txn(amplified.clone()).await, Code::ResourceExhausted, "read fewer keys");
    assert_refused(validator.txn(amplified).await, Code::ResourceExhausted, "read fewer keys");

    // Each operation has two bytes in the message.
    let empty = TxnRequest { success: vec![RequestOp::default(); 700_000], ..TxnRequest::default() };
    assert_refused(validator.txn(empty).await, Code::InvalidArgument, "too many operations");

    validator.put(put(&store.answer, 65_000)).await.unwrap();
    store.assert_growth_below(before, 40);
}

#[tokio::test]
async fn watches_that_do_not_read_need_little_memory_and_stop_no_write() {
    let store = Store::start().await;
    let mut validator = store.validator(1).await;
    for number in 0..16 {
        validator.put(put(&format!("shared/{number}"), 1_000_000)).await.unwrap();
    }

    // One revision has 16 MB of previous values for each watch.
    let mut watches = join_all((0..8).map(|_| store.watch(1))).await;
    let before = store.peaks_mb();
    let all = DeleteRangeRequest { key: "shared/".into(), range_end: "shared0".into(), prev_kv: false };
    validator.delete_range(all).await.unwrap();
    let events = watches[0].message().await.unwrap().unwrap().events;
    let previous = events.into_iter().map(|event| event.prev_kv.unwrap().value.len());
    assert!(previous.eq([1_000_000; 16]));
    store.assert_growth_below(before, 30);

    // This history has more than twice the size of the store.
    for _ in 0..160 {
        validator.put(put("shared/a", 1_000_000)).await.unwrap();
    }
    store.assert_growth_below(before, 110);
    let end = watches[1].message().await.map(drop).unwrap_err();
    // The stream ends inside a response. Clients of gRPC report that instead of the status.
    assert!(end.code() == Code::Internal && end.message().contains("Unexpected EOF"), "{end:?}");
}

#[tokio::test]
async fn refused_writes_of_a_miner_stay_out_of_the_log() {
    let mut store = Store::start().await;
    let before = store.proposals();
    let leased = PutRequest { lease: 7, ..put(&store.answer, 1000) };
    let refused = [
        (put("shared/a", 1_400_000), Code::PermissionDenied, "permission denied"),
        (put(&store.answer, 1_400_000), Code::ResourceExhausted, "its limit is 65536"),
        (leased, Code::NotFound, "lease not found"),
    ];
    for (request, code, text) in refused {
        assert_refused(store.miner.put(request).await, code, text);
    }
    assert_eq!(store.proposals(), before);
    store.miner.put(put(&store.answer, 1000)).await.unwrap();
    assert_eq!(store.proposals(), before + 1, "the miner needs no new key");
}

#[tokio::test]
async fn container_that_reads_no_responses_needs_little_memory() {
    let store = Store::start().await;
    let mut validator = store.validator(1).await;
    validator.put(put("a", 60_000)).await.unwrap();
    let (before, stalled) = (store.peaks_mb(), connect(&store.pods[1].path("store.sock")).await);

    // The responses have 120 MB together.
    let start_read = async |_| {
        let (mut grpc, key_a) = (Grpc::new(stalled.clone()), bytes::Bytes::from_static(b"\x0a\x01a"));
        grpc.ready().await.unwrap();
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
        grpc.server_streaming(tonic::Request::new(key_a), path, RawCodec).await
    };
    let _unread = join_all((0..2000).map(&start_read)).await;
    let read = validator.range(RangeRequest { key: "a".into(), ..RangeRequest::default() }).await.unwrap();
    assert_eq!(read.get_ref().kvs[0].value.len(), 60_000);
    store.assert_growth_below(before, 60);
}

/// A volume of 300 MiB in a mount namespace of its own.
struct Volume {
    path: PathBuf,
    _namespace: KillOnDrop,
}

impl Volume {
    /// Needs the right to create namespaces. Without it, `make test` counts the test as skipped.
    fn mount(folder: &Path) -> Self {
        std::fs::create_dir(folder).unwrap();
        let script = r#"mount -t tmpfs -o size=300m volume "$0" && echo && exec cat"#;
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(folder);
        let mut namespace = KillOnDrop(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap());
        namespace.0.stdout.take().unwrap().read_exact(&mut [0]).expect("this user may mount a tmpfs in a namespace");
        let path = format!("/proc/{}/root{}", namespace.0.id(), folder.display()).into();
        Self { path, _namespace: namespace }
    }
}

#[tokio::test]
async fn store_leaves_space_on_the_volume_for_the_journal_of_the_signer() {
    let chain = Devchain::start(&[(1, 50_000)]);
    let mut pod = Pod::new("validator", 1);
    let volume = Volume::mount(&pod.path("volume"));
    std::os::unix::fs::symlink(&volume.path, pod.path("data")).unwrap();
    std::fs::write(volume.path.join("other-program"), vec![1; 80 << 20]).unwrap();
    let mut network = network_of_group(&chain, std::slice::from_ref(&pod));
    network.store.owners = vec![pod.hotkey];
    pod.configure(&network);
    pod.run();
    has_leader(&pod);
    until("the store", || UnixStream::connect(pod.path("store.sock")).ok());
    let mut store = KvClient::new(connect(&pod.path("store.sock")).await);

    // These keys would fit into the size of the store.
    let mut written = 0;
    while written < 50 && store.put(put(&written.to_string(), 1_000_000)).await.is_ok() {
        written += 1;
    }
    assert!((1..50).contains(&written), "{written} values");
    assert_refused(store.put(put("a", 1)).await, Code::ResourceExhausted, "database space exceeded");
    let free_mib = free_space(&volume.path).unwrap() >> 20;
    assert!((128..192).contains(&free_mib), "{free_mib} MiB are free");

    pod.until("the signer", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
    let weights =
        pod.post("/v1/weights", &[("idempotency-key", "a")], &json!({"uids": [0], "weights": [1.0]})).unwrap();
    assert_eq!((weights.status, &weights.body["state"]), (200, &json!("finalized")), "{}", weights.body);
    store.delete_range(DeleteRangeRequest { key: "0".into(), ..DeleteRangeRequest::default() }).await.unwrap();

    std::fs::remove_file(volume.path.join("other-program")).unwrap();
    let has_space = async {
        while store.put(put("a", 1)).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, has_space).await.unwrap();
}
