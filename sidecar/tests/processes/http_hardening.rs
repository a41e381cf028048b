//! Tests malicious and broken HTTP clients against a real sidecar. The sidecar must continue to serve other clients,
//! and its memory use must not grow.
//!
//! The sidecars here have no chain, because the tests cover only the HTTP layer in front of all endpoints.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream, UnixStream};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::support::{PATIENCE, free_address};

/// Maximum time for a request head, as in the sidecar.
const HEAD_DEADLINE: Duration = Duration::from_secs(10);

/// Maximum number of connections on one listener of a sidecar.
const CONNECTIONS_MAX: usize = 1024;

/// Maximum number of connections from one address.
const OF_ADDRESS_MAX: usize = 256;

/// A sidecar without a chain. Dropping this value kills the process.
struct Sidecar {
    address: SocketAddr,
    process: Child,
    directory: TempDir,
}

impl Sidecar {
    async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        std::fs::write(path("hotkey"), format!("0x{}\n", "07".repeat(32))).unwrap();
        let network = r#"{"network": "test", "endpoints": ["ws://127.0.0.1:1"], "netuid": 1, "genesis_hash": null,
            "allow_private_addresses": true, "minimum_stake": "1000", "verification_ttl_s": 60, "group": null}"#;
        std::fs::write(path("network.json"), network).unwrap();
        let address = free_address().parse::<SocketAddr>().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_mycelium-sidecar"));
        command.args(["run", "--kind", "miner", "--log", "warn", "--listen", &address.to_string()]);
        for (flag, name) in [
            ("--config", "network.json"),
            ("--hotkey-file", "hotkey"),
            ("--socket", "sidecar.sock"),
            ("--data-dir", "data"),
            ("--lease-file", "lease"),
        ] {
            command.arg(flag).arg(path(name));
        }
        let process = command.stdin(Stdio::null()).spawn().unwrap();
        let sidecar = Self { address, process, directory };
        let start = Instant::now();
        while TcpStream::connect(address).await.is_err() {
            assert!(start.elapsed() < PATIENCE, "the sidecar did not start");
            sleep(Duration::from_millis(20)).await;
        }
        sidecar.assert_healthy().await;
        sidecar
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Connects from another address of this machine.
    async fn connect_from(&self, address: Ipv4Addr) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(SocketAddr::new(IpAddr::V4(address), 0)).unwrap();
        socket.connect(self.address).await.unwrap()
    }

    async fn assert_healthy(&self) {
        assert!(is_served(&mut self.connect().await).await, "the sidecar no longer serves other clients");
    }

    fn memory_mb(&self) -> u64 {
        crate::support::memory_mb(self.process.id())
    }

    /// From the metrics, because only root can list the files of a process that protects its key.
    async fn open_files(&self) -> usize {
        let mut stream = UnixStream::connect(self.directory.path().join("sidecar.sock")).await.unwrap();
        stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n").await.unwrap();
        let mut metrics = String::new();
        timeout(PATIENCE, stream.read_to_string(&mut metrics)).await.unwrap().unwrap();
        let count = metrics.lines().find_map(|line| line.strip_prefix("process_open_fds "));
        count.unwrap_or_else(|| panic!("{metrics}")).parse().unwrap()
    }

    /// Sends bytes on a new connection, and returns everything that the sidecar sends until it closes the connection.
    async fn exchange(&self, bytes: &[u8]) -> String {
        let mut stream = self.connect().await;
        // The sidecar may close the connection before it has received everything.
        let _ = stream.write_all(bytes).await;
        read_to_end(&mut stream).await
    }
}

impl Drop for Sidecar {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

/// Reads until the connection is closed or fails.
async fn read_to_end(stream: &mut TcpStream) -> String {
    let mut answer = vec![];
    let mut buffer = vec![0; 65536];
    let read = async {
        while let Ok(length @ 1..) = stream.read(&mut buffer).await {
            answer.extend_from_slice(&buffer[..length]);
        }
    };
    timeout(PATIENCE, read).await.expect("the connection was never closed");
    String::from_utf8_lossy(&answer).into_owned()
}

fn status(answer: &str) -> u16 {
    let code = answer.split(' ').nth(1).and_then(|code| code.parse().ok());
    code.unwrap_or_else(|| panic!("no answer: {answer:?}"))
}

/// Checks whether a health check succeeds on this connection, which stays open.
async fn is_served(stream: &mut TcpStream) -> bool {
    let _ = stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await;
    // The response is small, and arrives in one piece.
    let mut answer = [0; 4096];
    let read = timeout(PATIENCE, stream.read(&mut answer)).await.expect("no response");
    read.is_ok() && answer.starts_with(b"HTTP/1.1 200 ")
}

/// Checks whether the sidecar closed the connection.
async fn is_closed(stream: &mut TcpStream) -> bool {
    let mut buffer = [0; 4096];
    loop {
        match timeout(Duration::from_millis(1), stream.read(&mut buffer)).await {
            Err(_) => return false,
            Ok(Ok(0) | Err(_)) => return true,
            Ok(Ok(_)) => {}
        }
    }
}

#[tokio::test]
async fn slow_heads_end_at_the_deadline_and_do_not_block_other_clients() {
    let sidecar = Sidecar::start().await;
    let start = Instant::now();
    let mut slow = vec![];
    for _ in 0..100 {
        let mut stream = sidecar.connect().await;
        slow.push(tokio::spawn(async move {
            let _ = stream.write_all(b"GET /healthz HTTP/1.1\r\n").await;
            // Send one character of a header every half second, without end.
            while !is_closed(&mut stream).await {
                assert!(start.elapsed() < PATIENCE, "the connection was never closed");
                let _ = stream.write_all(b"x").await;
                sleep(Duration::from_millis(500)).await;
            }
            assert!(start.elapsed() >= HEAD_DEADLINE, "closed after {:?}", start.elapsed());
        }));
    }
    while !slow.iter().all(JoinHandle::is_finished) {
        sidecar.assert_healthy().await;
        sleep(Duration::from_millis(200)).await;
    }
    for one in slow {
        one.await.unwrap();
    }
}

#[tokio::test]
async fn sidecar_does_not_wait_for_slow_bodies() {
    let sidecar = Sidecar::start().await;
    for method in ["GET", "POST", "DELETE"] {
        let mut stream = sidecar.connect().await;
        let head = format!(
            "{method} /healthz HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\ncontent-length: 100000\r\n\r\n"
        );
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut buffer = [0; 1024];
        let length = timeout(PATIENCE, stream.read(&mut buffer)).await.unwrap().unwrap();
        assert_eq!(status(&String::from_utf8_lossy(&buffer[..length])), if method == "GET" { 200 } else { 405 });
        let _ = stream.write_all(b"x").await;
        read_to_end(&mut stream).await;
    }
    sidecar.assert_healthy().await;
}

#[tokio::test]
async fn large_heads_are_rejected_with_a_status() {
    let sidecar = Sidecar::start().await;
    let before = sidecar.memory_mb();
    let head =
        |path: &str, headers: &str| format!("GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{headers}\r\n");
    let many = |count: usize| (0..count).map(|i| format!("x-{i}: 1\r\n")).collect::<Vec<_>>().concat();
    let long = |length: usize| "y".repeat(length);
    for (request, expected, kind) in [
        (head("/healthz", &format!("x-long: {}\r\n", long(9_000))), 431, "headers-too-large"),
        (head("/healthz", &format!("x-long: {}\r\n", long(100_000))), 431, ""),
        (head("/healthz", &format!("{}: 1\r\n", long(100_000))), 431, ""),
        (head("/healthz", &many(80)), 431, "headers-too-large"),
        (head("/healthz", &many(5_000)), 431, ""),
        (head(&format!("/v1/nodes?hotkey={}", long(10_000)), ""), 414, "uri-too-long"),
        (head(&format!("/{}", long(10_000)), ""), 414, "uri-too-long"),
        (head(&format!("/{}", long(1_000_000)), ""), 431, ""),
    ] {
        let answer = sidecar.exchange(request.as_bytes()).await;
        // The sidecar does not read the rest of a very large request, so the client may not receive the response.
        if kind.is_empty() && answer.is_empty() {
            continue;
        }
        assert_eq!(status(&answer), expected, "{}…: {answer}", &request[..60]);
        assert!(kind.is_empty() || answer.contains(&format!("urn:mycelium:{kind}")), "{answer}");
    }
    for _ in 0..200 {
        // The client usually loses the response here. The test only checks that the sidecar survives.
        sidecar.exchange(head("/healthz", &many(50_000)).as_bytes()).await;
    }
    sidecar.assert_healthy().await;
    assert!(sidecar.memory_mb() < before + 30, "{} MB, before {before} MB", sidecar.memory_mb());
}

#[tokio::test]
async fn invalid_http_is_rejected_and_the_connection_closed() {
    let sidecar = Sidecar::start().await;
    for request in [
        &b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n"[..],
        b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n",
        b"GET /healthz\r\n\r\n",
        b"GET  HTTP/1.1\r\n\r\n",
        b"GET /healthz HTTP/1.1\r\nhost: x\r\nbad header\r\n\r\n",
        b"GET /healthz HTTP/1.1\r\nhost: x\r\nx: a\0b\r\n\r\n",
        b"POST /healthz HTTP/1.1\r\nhost: x\r\ncontent-length: -1\r\n\r\n",
        b"POST /healthz HTTP/1.1\r\nhost: x\r\ncontent-length: 99999999999999999999\r\n\r\n",
        b"POST /healthz HTTP/1.1\r\nhost: x\r\ncontent-length: 1\r\ncontent-length: 2\r\n\r\n",
        b"POST /healthz HTTP/1.1\r\nhost: x\r\ntransfer-encoding: gzip\r\n\r\n",
        b"\0\0\0\0\0\0\0\0\r\n\r\n",
    ] {
        let answer = sidecar.exchange(request).await;
        let refused = answer.is_empty() || [400, 431].contains(&status(&answer));
        assert!(refused, "{:?}: {answer}", String::from_utf8_lossy(request));
    }
    sidecar.assert_healthy().await;
}

#[tokio::test]
async fn invalid_encodings_in_urls_get_status_400() {
    let sidecar = Sidecar::start().await;
    for path in [
        &b"/v1/nodes/%ff"[..],
        b"/v1/nodes/%",
        b"/v1/nodes/%c3%28",
        b"/v1/nodes?kind=%ff",
        b"/v1/nodes?%zz=1",
        b"/v1/validators/%00/verify",
        "/v1/nodes/５Grw".as_bytes(),
        b"/v1/validators/\xff\xfe/verify",
        b"/v1/nodes?hotkey=\xe4\xf6",
        b"/v1/nodes/\xed\xa0\x80",
    ] {
        let request = [b"GET ", path, b" HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n"].concat();
        let answer = sidecar.exchange(&request).await;
        // If the path is not valid UTF-8, the HTTP library closes the connection without a response.
        let is_text = std::str::from_utf8(path).is_ok();
        assert!(
            !is_text && answer.is_empty() || status(&answer) == 400,
            "{:?}: {answer}",
            String::from_utf8_lossy(path)
        );
    }
    for header in ["accept-encoding: \u{fc}", "if-none-match: \u{fc}", "last-event-id: \u{fc}", "content-type: \u{fc}"]
    {
        let request = format!("GET /v1/openapi.json HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{header}\r\n\r\n");
        assert_eq!(status(&sidecar.exchange(request.as_bytes()).await), 200, "{header}");
    }
    sidecar.assert_healthy().await;
}

#[tokio::test]
async fn endless_chunked_bodies_are_not_read() {
    let sidecar = Sidecar::start().await;
    let before = sidecar.memory_mb();
    let mut endless = vec![];
    for _ in 0..20 {
        let mut stream = sidecar.connect().await;
        endless.push(tokio::spawn(async move {
            let head = b"GET /healthz HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n";
            stream.write_all(head).await.unwrap();
            let chunk = [b"10000\r\n".to_vec(), vec![b'x'; 0x10000], b"\r\n".to_vec()].concat();
            let mut sent = 0;
            let writing = async {
                while stream.write_all(&chunk).await.is_ok() {
                    sent += chunk.len();
                }
            };
            timeout(PATIENCE, writing).await.expect("the connection was never closed");
            sent
        }));
    }
    for one in endless {
        // The socket buffers of both sides accept some data.
        let sent = one.await.unwrap();
        assert!(sent < 16 << 20, "the sidecar accepted {sent} bytes");
    }
    sidecar.assert_healthy().await;
    assert!(sidecar.memory_mb() < before + 30, "{} MB, before {before} MB", sidecar.memory_mb());
}

#[tokio::test]
async fn pipelined_requests_get_ordered_responses_up_to_the_limit() {
    const LIMIT: usize = 10_000;
    let sidecar = Sidecar::start().await;
    let mut stream = sidecar.connect().await;
    let (mut reader, mut writer) = stream.split();
    let send = async {
        for i in 0..LIMIT {
            let path = if i % 2 == 0 { "/healthz" } else { "/nowhere" };
            if writer.write_all(format!("GET {path} HTTP/1.1\r\nhost: x\r\n\r\n").as_bytes()).await.is_err() {
                break;
            }
        }
    };
    let receive = async {
        let mut answers = vec![];
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            answers.extend_from_slice(&buffer[..length]);
        }
        String::from_utf8(answers).unwrap()
    };
    let ((), answers) = timeout(PATIENCE, async { tokio::join!(send, receive) }).await.unwrap();
    let found: Vec<&str> =
        answers.lines().filter_map(|line| line.split_once("HTTP/1.1 ").map(|(_, rest)| &rest[..3])).collect();
    let expected: Vec<&str> = ["200", "404"].into_iter().cycle().take(LIMIT).collect();
    assert!(found == expected, "{} responses", found.len());
    assert_eq!(answers.matches("connection: close").count(), 1, "only the last response announces the end");
    sidecar.assert_healthy().await;
}

#[tokio::test]
async fn idle_connections_are_closed() {
    let sidecar = Sidecar::start().await;
    let mut stream = sidecar.connect().await;
    let start = Instant::now();
    stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
    let answer = read_to_end(&mut stream).await;
    assert_eq!((status(&answer), answer.matches("HTTP/1.1").count()), (200, 1));
    assert!(start.elapsed() >= HEAD_DEADLINE, "{:?}", start.elapsed());
}

#[tokio::test]
async fn connections_of_clients_that_do_not_read_are_closed() {
    let sidecar = Sidecar::start().await;
    let before = sidecar.memory_mb();
    let mut unread = vec![];
    for _ in 0..20 {
        let mut stream = sidecar.connect().await;
        unread.push(tokio::spawn(async move {
            // Request many responses of some hundred kilobytes, and read none of them.
            let request = b"GET /v1/openapi.json HTTP/1.1\r\nhost: x\r\n\r\n";
            let _ = timeout(PATIENCE, stream.write_all(&request.repeat(500))).await;
            let start = Instant::now();
            // Only a write error shows the end. A read would remove data that must stay unread.
            while start.elapsed() < PATIENCE {
                if stream.write_all(b"\r\n").await.is_err() {
                    return;
                }
                sleep(Duration::from_millis(500)).await;
            }
            panic!("the connection was never closed");
        }));
    }
    while !unread.iter().all(JoinHandle::is_finished) {
        sidecar.assert_healthy().await;
        assert!(sidecar.memory_mb() < before + 30, "{} MB, before {before} MB", sidecar.memory_mb());
        sleep(Duration::from_millis(200)).await;
    }
    for one in unread {
        one.await.unwrap();
    }
}

#[tokio::test]
async fn connections_from_one_address_are_limited() {
    let sidecar = Sidecar::start().await;
    let other = Ipv4Addr::new(127, 0, 1, 1);
    let mut bystander = sidecar.connect_from(other).await;
    let mut mine = vec![];
    for _ in 0..OF_ADDRESS_MAX + 50 {
        // The response shows that the sidecar has accepted this connection before the next one.
        let mut stream = sidecar.connect_from(Ipv4Addr::new(127, 0, 1, 2)).await;
        assert!(is_served(&mut stream).await);
        mine.push(stream);
    }
    let (oldest, newest) = mine.split_at_mut(50);
    // Without the limit, this takes until the deadline, which closes the other connections too.
    for stream in oldest {
        read_to_end(stream).await;
    }
    assert!(is_served(&mut bystander).await, "the connections of other addresses must stay open");
    for stream in newest {
        assert!(is_served(stream).await, "the sidecar must close only the oldest connections");
    }
    sidecar.assert_healthy().await;
}

#[tokio::test]
async fn sidecar_serves_clients_during_ten_thousand_connections() {
    const CONNECTIONS: usize = 10_000;
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum }).unwrap();
    assert!(limit.maximum.is_none_or(|maximum| maximum > 11_000), "the limit of open files is too low: {limit:?}");
    let sidecar = Sidecar::start().await;
    let before = sidecar.memory_mb();
    let mut streams = Vec::with_capacity(CONNECTIONS);
    // Fifty addresses connect at once, so no address reaches its own limit.
    for round in 0..CONNECTIONS / 50 {
        let from = (1..=50).map(|last| sidecar.connect_from(Ipv4Addr::new(127, 0, 2, last)));
        for mut stream in futures::future::join_all(from).await {
            if round % 3 == 0 {
                let _ = stream.write_all(b"GET /healthz HTTP/1.1\r\nhost:").await;
            }
            streams.push(stream);
        }
        // The sidecar accepts connections in their order, so it has now seen all of them.
        sidecar.assert_healthy().await;
        // It also has other files, and may still be closing some connections.
        let open = sidecar.open_files().await;
        assert!(open <= CONNECTIONS_MAX + 200, "{open} files are open");
    }
    assert!(sidecar.memory_mb() < before + 60, "{} MB, before {before} MB", sidecar.memory_mb());
}
