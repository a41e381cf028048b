//! Hostile clients attack real sidecars for 30 seconds, while a well-behaved client keeps working.
//!
//! `MYCELIUM_DEVCHAIN` is the path of the development chain, as in the other tests with processes.
#![expect(clippy::unwrap_used, clippy::panic, reason = "clippy treats helpers of integration tests as production code")]

#[path = "../processes/chain.rs"]
#[allow(dead_code, reason = "shared with the other tests")]
mod chain;
#[path = "../processes/pod.rs"]
#[allow(dead_code, reason = "shared with the other tests")]
mod pod;
#[path = "../processes/rpc.rs"]
#[allow(dead_code, reason = "shared with the other tests")]
mod rpc;
#[path = "../processes/support.rs"]
mod support;

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use http::uri::PathAndQuery;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use sidecar_etcd::RawCodec;
use sidecar_peer::handshake::btauth::{self, NonceClock};
use sidecar_peer::handshake::{Request, UnixTime, record};
use sidecar_util::http::SignerState;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::sleep;
use tonic::Status;
use tonic::client::Grpc;
use tonic::transport::Endpoint;

use chain::Devchain;
use pod::{Pod, network, network_of_group};
use support::{free_address, pair, seed, until};

/// Duration of each attack.
const ATTACK: Duration = Duration::from_secs(30);

/// Maximum time for a response to the well-behaved client, also on a busy machine.
const ANSWER_MAX: Duration = Duration::from_secs(5);

/// Memory limit of the sidecar's container.
const MEMORY_MB_MAX: u64 = 256;

macro_rules! attacks {
    ($($name:ident)*) => {
        /// All attacks take the same time, so they run in parallel, whatever the number of test threads is.
        static RUNNING: LazyLock<Mutex<BTreeMap<&str, JoinHandle<()>>>> = LazyLock::new(|| {
            Mutex::new(BTreeMap::from([$((stringify!($name), std::thread::spawn(attack::$name))),*]))
        });

        $(#[test]
        fn $name() {
            let attack = RUNNING.lock().unwrap().remove(stringify!($name)).unwrap();
            if let Err(panic) = attack.join() {
                // The test runner does not show the messages of other threads.
                panic!("{}", message(&*panic));
            }
        })*
    };
}

attacks! {
    anonymous_readers_do_not_stop_the_metagraph
    watchers_leave_places_for_the_pod
    large_bodies_stay_within_the_memory_limit
    silent_connections_do_not_block_the_http_port
    silent_connections_do_not_keep_members_out
    clients_of_the_store_do_not_disturb_the_validators
    slow_readers_do_not_block_health_checks
    rejected_requests_do_not_use_up_the_rate_of_the_signer
    garbage_at_the_axon_ends_with_the_connection
}

mod attack {
    use super::*;

    pub(super) fn anonymous_readers_do_not_stop_the_metagraph() {
        let mut chain = Devchain::new(&[(1, 5000)]);
        // The limit of public endpoints, with blocks that a sidecar alone can follow.
        chain.flags = ["--fault", "rate_limit:per_second=1"].map(ToOwned::to_owned).to_vec();
        chain.block_time = "6s";
        chain.run();
        let pod = start("miner", &chain);
        pod.until("in sync", |status| status.chain.synced);
        let address = address(&pod);
        let read = move |_| async move {
            let mut stream = TcpStream::connect(address).await.unwrap();
            for path in ["hyperparameters", "weights", "bonds", "identities"].iter().cycle() {
                let request = format!("GET /v1/{path} HTTP/1.1\r\nhost: x\r\n\r\n");
                if stream.write_all(request.as_bytes()).await.is_err() || read_some(&mut stream).await == 0 {
                    return;
                }
                sleep(Duration::from_millis(100)).await;
            }
        };
        let mut blocks = BTreeSet::new();
        under_attack(20, read, || {
            let status = pod.status().unwrap();
            assert!(status.chain.synced, "{:?}", status.chain);
            blocks.insert(status.chain.block);
        });
        assert!(blocks.len() >= 3, "the sidecar must follow the chain: {blocks:?}");
    }

    pub(super) fn watchers_leave_places_for_the_pod() {
        let pod = start_without_chain();
        let address = address(&pod);
        let watch = move |id: u8| async move {
            // Eight addresses with 40 watchers each.
            let mut stream = connect_from(address, id % 8).await;
            let _ = stream.write_all(b"GET /v1/watch HTTP/1.1\r\nhost: x\r\n\r\n").await;
            while read_some(&mut stream).await > 0 {}
            sleep(Duration::from_millis(500)).await;
        };
        under_attack(250, watch, || {
            let mut stream = UnixStream::connect(pod.path("sidecar.sock")).unwrap();
            stream.set_read_timeout(Some(ANSWER_MAX)).unwrap();
            stream.write_all(b"GET /v1/watch HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
            let mut text = String::new();
            while !text.contains("event: snapshot") {
                let mut buffer = [0; 1024];
                let length = stream.read(&mut buffer).unwrap();
                assert!(length > 0, "{text}");
                text.push_str(&String::from_utf8_lossy(&buffer[..length]));
            }
        });
    }

    pub(super) fn large_bodies_stay_within_the_memory_limit() {
        let pod = start_without_chain();
        let socket = pod.path("sidecar.sock");
        let request = |body: &str| {
            let body = json!({"method": "POST", "target": "/", "headers": [], "body": body}).to_string();
            let length = body.len();
            format!(
                "POST /v1/requests/verify HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n\
                 content-length: {length}\r\n\r\n{body}"
            )
        };
        let large: Arc<str> = request(&"A".repeat(12_000_000)).into();
        let send = move |_| {
            let (socket, large) = (socket.clone(), large.clone());
            async move {
                let mut stream = tokio::net::UnixStream::connect(socket).await.unwrap();
                let _ = stream.write_all(large.as_bytes()).await;
                read_some(&mut stream).await;
                sleep(Duration::from_secs(3)).await;
            }
        };
        under_attack(32, send, || {
            let body = json!({"method": "POST", "target": "/", "headers": [], "body": "AAAA"});
            let answer = pod.post("/v1/requests/verify", &[], &body).unwrap();
            assert_eq!((answer.status, &answer.body["verified"]), (200, &json!(false)), "{}", answer.body);
            let memory = memory_mb(&pod);
            assert!(memory < MEMORY_MB_MAX, "{memory} MB");
        });
    }

    pub(super) fn silent_connections_do_not_block_the_http_port() {
        let pod = start_without_chain();
        let address = address(&pod);
        let connect = move |id: u8| async move {
            let mut stream = connect_from(address, id % 8).await;
            if id.is_multiple_of(2) {
                let _ = stream.write_all(b"GET /healthz HTTP/1.1\r\nhost:").await;
            }
            // The sidecar closes the connection after some time, or at its limit.
            read_some(&mut stream).await;
            sleep(Duration::from_secs(2)).await;
        };
        under_attack(1500, connect, || {
            for path in ["/healthz", "/v1/status"] {
                assert_eq!(pod.get(path).unwrap().status, 200);
            }
        });
    }

    pub(super) fn silent_connections_do_not_keep_members_out() {
        let chain = Devchain::start(&[(1, 50_000), (2, 9_000)]);
        let mut pods = start_group(&chain);
        let [_leader, second] = &mut pods;
        has_leader(second);
        let peer: SocketAddr = second.peer.parse().unwrap();
        let connect = move |_| async move {
            // Each of ten clients opens one silent connection per second, and keeps it until the sidecar closes it.
            // The port is closed while the sidecar restarts.
            if let Ok(mut stream) = TcpStream::connect(peer).await {
                tokio::spawn(async move { read_some(&mut stream).await });
            }
            sleep(Duration::from_secs(1)).await;
        };
        under_attack_with(10, connect, Duration::from_secs(25), || {
            second.kill();
            second.run();
            has_leader(second);
        });
    }

    pub(super) fn clients_of_the_store_do_not_disturb_the_validators() {
        let chain = Devchain::start(&[(1, 50_000), (2, 9_000), (3, 0)]);
        let pods = start_group(&chain);
        pods.iter().for_each(has_leader);
        let (folder, hotkey) = (tempfile::tempdir().unwrap(), pair(3).hotkey());
        let (key, socket) = (folder.path().join("hotkey"), folder.path().join("store.sock"));
        std::fs::write(&key, format!("0x{}", hex::encode(seed(3)))).unwrap();
        let mut connect = std::process::Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
        connect.args(["store", "connect", "--group=test-group", "--log=error"]).arg("--hotkey-file").arg(key);
        connect.args(pods.iter().map(|pod| format!("--validator={}@{}", pod.hotkey, pod.peer)));
        let mut connected = connect.arg(format!("--listen=unix://{}", socket.display())).spawn().unwrap();
        until("the store", || socket.exists().then_some(()));
        // Every second request is allowed, and every second one has a megabyte.
        let attack = move |id: u8| {
            let (socket, size) = (socket.clone(), if id.is_multiple_of(2) { 1000 } else { 1_000_000 });
            async move {
                let _ = put(&socket, &format!("miners/{hotkey}/{}", id % 8), size).await;
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        under_attack(64, attack, || {
            for pod in &pods {
                runtime.block_on(put(&pod.path("store.sock"), "shared/a", 1000)).unwrap();
                let memory = memory_mb(pod);
                assert!(memory < MEMORY_MB_MAX, "{memory} MB");
            }
        });
        connected.kill().unwrap();
        connected.wait().unwrap();
    }

    pub(super) fn slow_readers_do_not_block_health_checks() {
        let pod = start_without_chain();
        let address = address(&pod);
        let read_slowly = move |id: u8| async move {
            let mut stream = connect_from(address, id % 4).await;
            // Several large responses, of which the client reads one kilobyte per second.
            let request = b"GET /v1/openapi.json HTTP/1.1\r\nhost: x\r\n\r\n";
            let _ = stream.write_all(&request.repeat(5)).await;
            let mut buffer = [0; 1024];
            while stream.read(&mut buffer).await.is_ok_and(|length| length > 0) {
                sleep(Duration::from_secs(1)).await;
            }
            sleep(Duration::from_secs(2)).await;
        };
        under_attack(1024, read_slowly, || {
            assert_eq!(pod.get("/healthz").unwrap().status, 200);
            let memory = memory_mb(&pod);
            assert!(memory < MEMORY_MB_MAX, "{memory} MB");
        });
    }

    pub(super) fn rejected_requests_do_not_use_up_the_rate_of_the_signer() {
        let chain = Devchain::start(&[(1, 5000)]);
        let pod = start("miner", &chain);
        signing(&pod);
        let (address, hotkey) = (address(&pod), pod.hotkey);
        let send = move |id: u8| async move {
            let body = json!({"domain": "bytes", "text": "hello"}).to_string();
            // Half of the clients claim the hotkey of the sidecar, with a forged signature.
            let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_nanos();
            let claim = format!(
                "x-bittensor-version: 1\r\nx-bittensor-hotkey: {hotkey}\r\nx-bittensor-receiver: {hotkey}\r\n\
                 x-bittensor-nonce: {now}\r\nx-bittensor-signature: 0x{}\r\n",
                "11".repeat(64)
            );
            let claim = if id.is_multiple_of(2) { claim } else { String::new() };
            let mut stream = connect_from(address, id % 8).await;
            let head = "POST /v1/sign HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\nconnection: close\r\n";
            let request = format!("{head}{claim}content-length: {}\r\n\r\n{body}", body.len());
            let _ = stream.write_all(request.as_bytes()).await;
            let mut answer = vec![];
            let _ = stream.read_to_end(&mut answer).await;
            let answer = String::from_utf8_lossy(&answer);
            assert!(!answer.starts_with("HTTP/1.1 200"), "{answer}");
            sleep(Duration::from_millis(100)).await;
        };
        under_attack(20, send, || {
            let answer = pod.post("/v1/sign", &[], &json!({"domain": "bytes", "text": "hello"})).unwrap();
            assert_eq!(answer.status, 200, "{}", answer.body);
        });
    }

    pub(super) fn garbage_at_the_axon_ends_with_the_connection() {
        let chain = Devchain::start(&[(1, 5000), (2, 9000)]);
        let (mut pod, gate) = (Pod::new("miner", 1), free_address());
        pod.configure(&network(&chain));
        pod.run_with(&["--probe-interval-s", "0", "--log", "warn", "--axon-listen", &gate]);
        signing(&pod);
        let (gate, receiver): (SocketAddr, _) = (gate.parse().unwrap(), pod.hotkey);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let nonces = NonceClock::default();
        // Asks for the peer record, and returns the response.
        let ask = |id: u8, is_signed: bool| {
            runtime.block_on(async {
                let target = format!("{}?challenge=1", record::PATH);
                let request = Request { method: "GET", target: &target, body_hash: None };
                let nonce = nonces.next(UnixTime::now());
                let headers = btauth::headers(&pair(2), &receiver, request, nonce).await.unwrap();
                let headers = if is_signed { headers } else { vec![] };
                let headers =
                    headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect::<Vec<_>>().concat();
                let head = format!("GET {target} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\r\n");
                let mut stream = connect_from(gate, id).await;
                stream.write_all(head.as_bytes()).await.unwrap();
                let mut answer = String::new();
                stream.read_to_string(&mut answer).await.unwrap();
                answer
            })
        };
        let is_ok = |answer: String| assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        // The last of eight addresses belongs to a verified sender, too.
        is_ok(ask(7, true));
        let (sent, answered) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
        let counts = (sent.clone(), answered.clone());
        let attack = move |id: u8| {
            let (sent, answered) = counts.clone();
            async move {
                // A blocked client may see the end of its connection at any step.
                if let Ok(mut stream) = socket_from(id % 8).connect(gate).await {
                    let garbage: &[u8] =
                        if id.is_multiple_of(3) { b"\0garbage\r\n\r\n" } else { b"GET / HTTP/1.1\r\n\r\n" };
                    let _ = stream.write_all(garbage).await;
                    let was_answered = read_some(&mut stream).await > 0;
                    if id % 8 != 7 {
                        sent.fetch_add(1, Ordering::Relaxed);
                        answered.fetch_add(was_answered.into(), Ordering::Relaxed);
                    }
                }
                sleep(Duration::from_millis(100)).await;
            }
        };
        let started = Instant::now();
        under_attack(40, attack, || {
            is_ok(ask(7, true));
            is_ok(ask(8, false));
        });
        let seconds = u32::try_from(started.elapsed().as_secs()).unwrap();
        let (sent, answered) = (sent.load(Ordering::Relaxed), answered.load(Ordering::Relaxed));
        // Each of the seven other addresses gets a burst of responses, and then one place per interval, which its five clients can take
        // at the same moment.
        let intervals = seconds.div_ceil(u32::try_from(sidecar_peer::limits::GARBAGE_INTERVAL.as_secs()).unwrap());
        assert!(
            answered <= 7 * (sidecar_peer::limits::GARBAGE_BURST + 5 * intervals) && sent > 20 * answered,
            "{answered} responses to {sent} connections"
        );
    }
}

/// Starts two validators that form a group.
fn start_group(chain: &Devchain) -> [Pod; 2] {
    let mut pods = [1, 2].map(|id| Pod::new("validator", id));
    let described = network_of_group(chain, &pods);
    for pod in &mut pods {
        pod.configure(&described);
        pod.run();
    }
    pods
}

fn has_leader(pod: &Pod) {
    pod.until("a leader", |status| status.group.as_ref().is_some_and(|group| group.leader.is_some()));
}

/// Sets a key of a store to a value of this size.
async fn put(socket: &Path, key: &str, size: usize) -> Result<(), Status> {
    let address = format!("unix://{}", socket.display());
    let connected = Endpoint::from_shared(address).unwrap().connect().await;
    let mut grpc = Grpc::new(connected.map_err(|error| Status::unavailable(error.to_string()))?);
    grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
    // The fields 1 and 2 of a `PutRequest`.
    let mut message = vec![0x0a, u8::try_from(key.len()).unwrap()];
    message.extend_from_slice(key.as_bytes());
    message.push(0x12);
    let mut length = size;
    while length >= 0x80 {
        message.push(u8::try_from(length & 0x7f).unwrap() | 0x80);
        length >>= 7;
    }
    message.push(u8::try_from(length).unwrap());
    message.resize(message.len() + size, b'x');
    let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
    grpc.unary(tonic::Request::new(message.into()), path, RawCodec).await.map(drop)
}

fn start(kind: &'static str, chain: &Devchain) -> Pod {
    let mut pod = Pod::new(kind, 1);
    pod.configure(&network(chain));
    pod.run_with(&["--probe-interval-s", "0", "--log", "warn"]);
    pod
}

/// Starts a sidecar for tests that need the HTTP layer only.
fn start_without_chain() -> Pod {
    let pod = start("miner", &Devchain::new(&[(1, 5000)]));
    until("alive", || pod.get("/healthz"));
    pod
}

/// Waits until the sidecar signs.
fn signing(pod: &Pod) {
    pod.until("signing", |status| status.signer.as_ref().is_some_and(|signer| signer.state == SignerState::Held));
}

fn address(pod: &Pod) -> SocketAddr {
    pod.address().parse().unwrap()
}

async fn connect_from(address: SocketAddr, id: u8) -> TcpStream {
    socket_from(id).connect(address).await.unwrap()
}

/// Creates a socket with one of several addresses of this machine, and with a small receive buffer.
fn socket_from(id: u8) -> TcpSocket {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4096).unwrap();
    socket.bind(SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 3, 1 + id)), 0)).unwrap();
    socket
}

/// Returns 0 if the connection is closed.
async fn read_some(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> usize {
    stream.read(&mut [0; 4096]).await.unwrap_or_default()
}

/// Resident memory of the sidecar in MB.
fn memory_mb(pod: &Pod) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pod.pid().unwrap())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() / 1000
}

/// Repeats `attack` in each of the clients for 30 seconds, and `work` in this thread.
fn under_attack<F>(clients: usize, attack: impl Fn(u8) -> F + Clone + Send + 'static, work: impl FnMut())
where
    F: Future<Output = ()> + Send + 'static,
{
    under_attack_with(clients, attack, ANSWER_MAX, work);
}

fn under_attack_with<F>(
    clients: usize,
    attack: impl Fn(u8) -> F + Clone + Send + 'static,
    answer_max: Duration,
    mut work: impl FnMut(),
) where
    F: Future<Output = ()> + Send + 'static,
{
    // All attacks together need a few thousand connections.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, maximum: files.maximum }).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let attackers: Vec<_> = (0..=u8::MAX)
        .cycle()
        .take(clients)
        .map(|id| {
            let attack = attack.clone();
            runtime.spawn(async move {
                loop {
                    attack(id).await;
                    tokio::task::yield_now().await;
                }
            })
        })
        .collect();
    let start = Instant::now();
    while start.elapsed() < ATTACK {
        let began = Instant::now();
        work();
        assert!(began.elapsed() < answer_max, "the well-behaved client waited for {:?}", began.elapsed());
        std::thread::sleep(Duration::from_millis(200));
    }
    if let Some(attacker) = attackers.into_iter().find(tokio::task::JoinHandle::is_finished) {
        let failure = runtime.block_on(attacker).unwrap_err();
        panic!("an attacker has failed: {}", message(&*failure.into_panic()));
    }
    runtime.shutdown_background();
}

fn message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref().copied())
        .unwrap_or("unknown panic")
}
