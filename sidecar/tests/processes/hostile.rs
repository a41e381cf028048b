//! Tests that a well-behaved client keeps working while hostile clients attack real sidecars.
//!
//! An attack lasts for a fixed number of client steps, so a slow machine makes it longer rather than weaker.
//!
//! `MYCELIUM_DEVCHAIN` is the path of the development chain, as in the other process tests.

mod store;

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use http::uri::PathAndQuery;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use sidecar_etcd::RawCodec;
use sidecar_peer::handshake::btauth::{self, NonceClock};
use sidecar_peer::handshake::{Request, UnixTime, record};
use sidecar_peer::limits::{GARBAGE_BURST, GARBAGE_INTERVAL};
use sidecar_util::http::SignerState;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::sleep;
use tonic::Status;
use tonic::client::Grpc;
use tonic::transport::Endpoint;

use crate::chain::Devchain;
use crate::pod::{Pod, network, network_of_group};
use crate::support::{PATIENCE, free_address, pair, seed, until};

/// Memory limit of the sidecar's container.
const MEMORY_MB_MAX: u64 = 256;

#[test]
fn anonymous_readers_do_not_stop_the_metagraph() {
    let mut chain = Devchain::new(&[(1, 5000)]);
    // The limit of public endpoints, with blocks that a sidecar alone can follow.
    chain.flags = ["--fault", "rate_limit:per_second=1"].map(ToOwned::to_owned).to_vec();
    chain.block_time = "6s";
    chain.run();
    let pod = start("miner", &chain);
    pod.until("in sync", |status| status.chain.synced);
    let address = address(&pod);
    let read = move |_, _| async move {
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
    under_attack(20, read, |_| {
        let status = pod.status().unwrap();
        assert!(status.chain.synced, "{:?}", status.chain);
        blocks.insert(status.chain.block);
        blocks.len() >= 3
    });
}

#[test]
fn watchers_leave_places_for_the_pod() {
    let pod = start_without_chain();
    let address = address(&pod);
    let watch = move |id: u8, steps: Counter| async move {
        // Eight addresses with about 30 watchers each.
        let mut stream = connect_from(address, id % 8).await;
        let _ = stream.write_all(b"GET /v1/watch HTTP/1.1\r\nhost: x\r\n\r\n").await;
        read_some(&mut stream).await;
        steps.add();
        while read_some(&mut stream).await > 0 {}
        sleep(Duration::from_millis(500)).await;
    };
    under_attack(250, watch, |steps| {
        let mut stream = UnixStream::connect(pod.path("sidecar.sock")).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all(b"GET /v1/watch HTTP/1.1\r\nhost: x\r\n\r\n").unwrap();
        let mut text = String::new();
        while !text.contains("event: snapshot") {
            let mut buffer = [0; 1024];
            let length = stream.read(&mut buffer).unwrap();
            assert!(length > 0, "{text}");
            text.push_str(&String::from_utf8_lossy(&buffer[..length]));
        }
        steps >= 250
    });
}

#[test]
fn large_bodies_stay_within_the_memory_limit() {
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
    let send = move |_, steps: Counter| {
        let (socket, large) = (socket.clone(), large.clone());
        async move {
            let mut stream = tokio::net::UnixStream::connect(socket).await.unwrap();
            let _ = stream.write_all(large.as_bytes()).await;
            read_some(&mut stream).await;
            steps.add();
            sleep(Duration::from_secs(3)).await;
        }
    };
    under_attack(32, send, |steps| {
        let body = json!({"method": "POST", "target": "/", "headers": [], "body": "AAAA"});
        let answer = pod.post("/v1/requests/verify", &[], &body).unwrap();
        assert_eq!((answer.status, &answer.body["verified"]), (200, &json!(false)), "{}", answer.body);
        assert_memory_within_limit(&pod);
        steps >= 64
    });
}

#[test]
fn silent_connections_do_not_block_the_http_port() {
    let pod = start_without_chain();
    let address = address(&pod);
    let connect = move |id: u8, steps: Counter| async move {
        let mut stream = connect_from(address, id % 8).await;
        if id.is_multiple_of(2) {
            let _ = stream.write_all(b"GET /healthz HTTP/1.1\r\nhost:").await;
        }
        // The sidecar closes the connection after some time, or at its limit.
        read_some(&mut stream).await;
        steps.add();
        sleep(Duration::from_secs(2)).await;
    };
    under_attack(1500, connect, |steps| {
        for path in ["/healthz", "/v1/status"] {
            assert_eq!(pod.get(path).unwrap().status, 200);
        }
        steps >= 1500
    });
}

#[test]
fn silent_connections_do_not_keep_members_out() {
    let chain = Devchain::start(&[(1, 50_000), (2, 9_000)]);
    let mut pods = start_group(&chain);
    let [_leader, second] = &mut pods;
    has_leader(second);
    let peer: SocketAddr = second.peer.parse().unwrap();
    let connect = move |_, steps: Counter| async move {
        // Each of ten clients opens one silent connection per second, and keeps it until the sidecar closes it.
        // The port is closed while the sidecar restarts.
        if let Ok(mut stream) = TcpStream::connect(peer).await {
            tokio::spawn(async move { read_some(&mut stream).await });
            steps.add();
        }
        sleep(Duration::from_secs(1)).await;
    };
    under_attack(10, connect, |steps| {
        second.kill();
        second.run();
        has_leader(second);
        steps >= 100
    });
}

#[test]
fn clients_of_the_store_do_not_disturb_the_validators() {
    let chain = Devchain::start(&[(1, 50_000), (2, 9_000), (3, 0)]);
    let pods = start_group(&chain);
    pods.iter().for_each(has_leader);
    let (folder, hotkey) = (tempfile::tempdir().unwrap(), pair(3).hotkey());
    let (key, socket) = (folder.path().join("hotkey"), folder.path().join("store.sock"));
    std::fs::write(&key, format!("0x{}", hex::encode(seed(3)))).unwrap();
    let mut connect = std::process::Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
    connect.args(["store", "connect", "--group=test-group", "--log=error"]).arg("--hotkey-file").arg(key);
    connect.args(pods.iter().map(|pod| format!("--validator={}@{}", pod.hotkey, pod.peer)));
    let _connected = KillOnDrop(connect.arg(format!("--listen=unix://{}", socket.display())).spawn().unwrap());
    until("the store", || socket.exists().then_some(()));
    // Every second request is allowed, and every second one has a megabyte.
    let attack = move |id: u8, steps: Counter| {
        let (socket, size) = (socket.clone(), if id.is_multiple_of(2) { 1000 } else { 1_000_000 });
        async move {
            let _ = put(&socket, &format!("miners/{hotkey}/{}", id % 8), size).await;
            steps.add();
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    under_attack(64, attack, |steps| {
        for pod in &pods {
            runtime.block_on(put(&pod.path("store.sock"), "shared/a", 1000)).unwrap();
            assert_memory_within_limit(pod);
        }
        // The miner's sidecar waits for its bandwidth of 2 MiB per second, so these steps need about 25 seconds on any machine.
        steps >= 100
    });
}

#[test]
fn slow_readers_do_not_block_health_checks() {
    let pod = start_without_chain();
    let address = address(&pod);
    let read_slowly = move |id: u8, steps: Counter| async move {
        let mut stream = connect_from(address, id % 4).await;
        // Several large responses, of which the client reads one kilobyte per second.
        let request = b"GET /v1/openapi.json HTTP/1.1\r\nhost: x\r\n\r\n";
        let _ = stream.write_all(&request.repeat(5)).await;
        let mut buffer = [0; 1024];
        while stream.read(&mut buffer).await.is_ok_and(|length| length > 0) {
            steps.add();
            sleep(Duration::from_secs(1)).await;
        }
        sleep(Duration::from_secs(2)).await;
    };
    under_attack(1024, read_slowly, |steps| {
        assert_eq!(pod.get("/healthz").unwrap().status, 200);
        assert_memory_within_limit(&pod);
        let unsent = unsent_mb(address);
        assert!(unsent < MEMORY_MB_MAX / 2, "{unsent} MB in socket buffers");
        steps >= 5 * 1024
    });
}

#[test]
fn rejected_requests_do_not_use_up_the_rate_of_the_signer() {
    let chain = Devchain::start(&[(1, 5000)]);
    let pod = start("miner", &chain);
    signing(&pod);
    let (address, hotkey) = (address(&pod), pod.hotkey);
    let send = move |id: u8, steps: Counter| async move {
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
        steps.add();
        sleep(Duration::from_millis(100)).await;
    };
    under_attack(20, send, |steps| {
        let answer = pod.post("/v1/sign", &[], &json!({"domain": "bytes", "text": "hello"})).unwrap();
        assert_eq!(answer.status, 200, "{}", answer.body);
        steps >= 1000
    });
}

#[test]
fn garbage_at_the_axon_ends_with_the_connection() {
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
    let answered = Counter::default();
    let counter = answered.clone();
    let attack = move |id: u8, steps: Counter| {
        let answered = counter.clone();
        async move {
            // A blocked client may see the end of its connection at any step.
            if let Ok(mut stream) = socket_from(id % 8).connect(gate).await {
                let garbage: &[u8] =
                    if id.is_multiple_of(3) { b"\0garbage\r\n\r\n" } else { b"GET / HTTP/1.1\r\n\r\n" };
                let _ = stream.write_all(garbage).await;
                if read_some(&mut stream).await > 0 && id % 8 != 7 {
                    answered.add();
                }
            }
            steps.add();
            sleep(Duration::from_millis(100)).await;
        }
    };
    let started = Instant::now();
    under_attack(40, attack, |steps| {
        is_ok(ask(7, true));
        is_ok(ask(8, false));
        steps >= 2000
    });
    let seconds = u32::try_from(started.elapsed().as_secs()).unwrap();
    // Each of the seven other addresses gets a burst of responses, and then one place per interval, which its five clients can take
    // at the same moment.
    let intervals = 1 + seconds / u32::try_from(GARBAGE_INTERVAL.as_secs()).unwrap();
    assert!(answered.get() <= 7 * (GARBAGE_BURST + 5 * intervals), "{} responses in {seconds} s", answered.get());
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

fn assert_memory_within_limit(pod: &Pod) {
    let memory = crate::support::memory_mb(pod.pid().unwrap());
    assert!(memory < MEMORY_MB_MAX, "{memory} MB");
}

/// Data in the send buffers of a server's connections, in MB. It counts for the memory of a container, but not of a process.
fn unsent_mb(server: SocketAddr) -> u64 {
    let local = format!("0100007F:{:04X}", server.port());
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    let unsent = sockets.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (bytes, _received) = fields[4].split_once(':').filter(|_| fields[1] == local)?;
        Some(u64::from_str_radix(bytes, 16).unwrap())
    });
    unsent.sum::<u64>() / 1_000_000
}

struct KillOnDrop(std::process::Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

/// A count that all clients of an attack share.
#[derive(Clone, Default)]
struct Counter(Arc<AtomicU32>);

impl Counter {
    fn add(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Repeats `attack` in each of the clients, and `work` in this thread until it returns `true`. `work` gets the number of
/// steps that the clients have counted so far.
fn under_attack<F>(
    clients: usize,
    attack: impl Fn(u8, Counter) -> F + Clone + Send + 'static,
    mut work: impl FnMut(u32) -> bool,
) where
    F: Future<Output = ()> + Send + 'static,
{
    // An attack needs up to 1500 connections.
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, maximum: files.maximum }).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let steps = Counter::default();
    let attackers: Vec<_> = (0..=u8::MAX)
        .cycle()
        .take(clients)
        .map(|id| {
            let (attack, steps) = (attack.clone(), steps.clone());
            runtime.spawn(async move {
                loop {
                    attack(id, steps.clone()).await;
                    tokio::task::yield_now().await;
                }
            })
        })
        .collect();
    let start = Instant::now();
    loop {
        let is_done = work(steps.get());
        assert!(!attackers.iter().any(tokio::task::JoinHandle::is_finished), "an attacker has failed");
        if is_done {
            break;
        }
        assert!(start.elapsed() < PATIENCE, "the attack did not end: {} steps", steps.get());
        std::thread::sleep(Duration::from_millis(200));
    }
    runtime.shutdown_background();
}
