//! Measures the latency that the axon gate adds, and its throughput while unknown clients send garbage on 1,000
//! connections.
//!
//! In production, clients and attackers run on other machines. The sidecar therefore has a dedicated core, and clients
//! and attackers use the other cores.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use async_trait::async_trait;
use e2e::bench::chain::{Chain, genesis};
use e2e::bench::{Good, Measured, median};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
use sidecar_peer::handshake::btauth::{self, NonceClock};
use sidecar_peer::handshake::{Request, Sign, SignError, UnixTime, body_hash};
use sidecar_util::Hotkey;
use sp_core::Pair as _;
use sp_core::sr25519::Pair;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinHandle;

use crate::load::is_whole;
use crate::process::{Sidecar, free_address, program};

/// Results of [`under_attack`].
pub(crate) const NAMES: [&str; 1] = ["gate_under_attack_ratio"];

/// Results of [`added_time`].
pub(crate) const ADDED: [&str; 1] = ["gate_added_ms"];

/// Number of verified clients. Each has its own hotkey and address, because the gate limits the rate of both.
const CLIENTS: u8 = 60;

/// Number of connections of unknown clients. Each client has its own address, sends garbage once per second, and then
/// connects again.
const ATTACKERS: u16 = 1000;

/// Duration of one round.
const ROUND: Duration = Duration::from_secs(6);

/// Number of rounds of the attack. All of them count, also the first one, in which the gate does not know the attackers. Before and
/// after each there is a round without the attack, because the speed of a shared machine changes.
const ROUNDS: usize = 4;

struct Key(Pair);

#[async_trait]
impl Sign for Key {
    fn hotkey(&self) -> Hotkey {
        self.0.public().0.into()
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        Ok(self.0.sign(message).0)
    }
}

fn key(uid: u8) -> anyhow::Result<Key> {
    Ok(Key(Pair::from_string(&format!("//Bench//hot{uid}"), None)?))
}

/// Measures the throughput during an attack, divided by the throughput without one.
pub(crate) fn under_attack() -> anyhow::Result<Vec<Measured>> {
    // A thread of its own, because it leaves a core to the sidecar.
    let ratio = std::thread::spawn(measure).join().map_err(|_| anyhow::anyhow!("the measurement has panicked"))??;
    // Known: the attack takes its time from the only core of the sidecar, and rounds without it differ by a sixth.
    Ok(vec![Measured { name: NAMES[0], unit: "", ours: ratio, baseline: None, bar: None }])
}

/// Measures the median time of a request of 1 KB through the gate, less that of the same request to the program.
pub(crate) fn added_time() -> anyhow::Result<Vec<Measured>> {
    let measure = || with_gate(async |clients, program| clients.added_ms(program).await);
    let ms = std::thread::spawn(measure).join().map_err(|_| anyhow::anyhow!("the measurement has panicked"))??;
    Ok(vec![Measured { name: ADDED[0], unit: "ms", ours: ms, baseline: None, bar: Some((Good::Below, 1.0)) }])
}

/// Starts a chain, a program and its gate. `measure` gets the address of the program.
fn with_gate(measure: impl AsyncFnOnce(Clients, SocketAddr) -> anyhow::Result<f64>) -> anyhow::Result<f64> {
    let folder = tempfile::tempdir()?;
    let chain = Chain::start(&program("MYCELIUM_DEVCHAIN")?, &genesis(folder.path(), 1024, 360)?, "12s")?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let upstream = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
    let (gate, address) = (free_address()?, upstream.local_addr()?);
    runtime.spawn(serve(upstream));
    let flags = [format!("--axon-listen={gate}"), format!("--axon-upstream=http://{address}")];
    let _sidecar = on_one_core(|| Sidecar::start_with(&chain, &[&flags[0], &flags[1]]))?;
    runtime.block_on(measure(Clients::new(gate.parse()?)?, address))
}

#[expect(clippy::print_stdout, reason = "the absolute numbers explain the ratio")]
fn measure() -> anyhow::Result<f64> {
    with_gate(async |clients, _| {
        let gate = clients.gate;
        // The first requests fill the caches.
        clients.round(Duration::from_secs(1)).await?;
        let mut before = clients.round(ROUND).await?;
        // A well-formed signature, but of another text.
        let signature: Arc<str> = hex::encode(key(0)?.sign(b"forged").await?).into();
        let (mut alone, mut attacked) = (0, 0);
        for _ in 0..ROUNDS {
            let sent = Arc::new(AtomicU32::new(0));
            let attackers: Vec<_> = (0..ATTACKERS)
                .zip(clients.keys.iter().cycle())
                .map(|(id, claimed)| {
                    let (sender, receiver, signature) = (claimed.hotkey(), clients.receiver, signature.clone());
                    tokio::spawn(Attacker { gate, id, sender, receiver, signature }.run(sent.clone()))
                })
                .collect();
            let during = clients.round(ROUND).await?;
            ensure!(attackers.iter().all(|attacker| !attacker.is_finished()), "an attacker has failed");
            attackers.iter().for_each(JoinHandle::abort);
            let after = clients.round(ROUND).await?;
            let sent = sent.load(Ordering::Relaxed);
            println!("  responses: {before} before, {during} during and {after} after {sent} attacks");
            alone += before + after;
            attacked += 2 * during;
            before = after;
        }
        Ok(f64::from(attacked) / f64::from(alone))
    })
}

/// The program behind the gate.
async fn serve(listener: TcpListener) {
    while let Ok((mut stream, _)) = listener.accept().await {
        tokio::spawn(async move {
            let mut request = Vec::new();
            while stream.read_buf(&mut request).await.is_ok_and(|length| length > 0) {
                let end: &[u8] = if request.starts_with(b"POST") { b"x." } else { b"\r\n\r\n" };
                if request.ends_with(end) {
                    request.clear();
                    let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
                }
            }
        });
    }
}

/// Starts a process that has one core of its own. This thread, and the processes that it starts later, keep the others.
fn on_one_core<T>(start: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let (mut one, mut others) = (CpuSet::new(), sched_getaffinity(None)?);
    let first = (0..CpuSet::MAX_CPU).find(|core| others.is_set(*core)).context("the process has no core")?;
    ensure!(others.count() > 1, "this measurement needs two cores");
    one.set(first);
    others.unset(first);
    sched_setaffinity(None, &one)?;
    let started = start();
    sched_setaffinity(None, &others)?;
    started
}

/// Verified clients of one gate.
struct Clients {
    gate: SocketAddr,
    receiver: Hotkey,
    keys: Vec<Key>,
    nonces: NonceClock,
}

impl Clients {
    fn new(gate: SocketAddr) -> anyhow::Result<Self> {
        let keys = (1..=CLIENTS).map(key).collect::<anyhow::Result<_>>()?;
        Ok(Self { gate, receiver: key(0)?.hotkey(), keys, nonces: NonceClock::default() })
    }

    /// Returns the number of responses to all clients.
    async fn round(&self, duration: Duration) -> anyhow::Result<u32> {
        let end = Instant::now() + duration;
        let clients = self.keys.iter().zip(1..).map(|(key, id)| self.run(key, id, end));
        Ok(futures::future::try_join_all(clients).await?.into_iter().sum())
    }

    /// Sends signed requests until `end`, and returns the number of responses.
    async fn run(&self, key: &Key, id: u8, end: Instant) -> anyhow::Result<u32> {
        let mut stream = connect(self.gate, Ipv4Addr::new(127, 0, 4, id)).await?;
        let (mut answers, mut buffer) = (0, Vec::with_capacity(4096));
        while Instant::now() < end {
            exchange(&mut stream, &self.request(key, "GET", "").await?, &mut buffer).await?;
            answers += 1;
        }
        Ok(answers)
    }

    /// The clients take turns, so each stays below the rate limit of the gate.
    async fn added_ms(&self, program: SocketAddr) -> anyhow::Result<f64> {
        let body = "x".repeat(1023) + ".";
        let (mut times, mut buffer) = ([Vec::new(), Vec::new()], Vec::new());
        for (key, id) in self.keys.iter().zip(1..) {
            let source = Ipv4Addr::new(127, 0, 4, id);
            let mut streams = [connect(self.gate, source).await?, connect(program, source).await?];
            for _ in 0..20 {
                let request = self.request(key, "POST", &body).await?;
                for (stream, times) in streams.iter_mut().zip(&mut times) {
                    let started = Instant::now();
                    exchange(stream, &request, &mut buffer).await?;
                    times.push(started.elapsed().as_secs_f64() * 1000.0);
                }
            }
        }
        let [gated, direct] = times.map(median);
        Ok(gated - direct)
    }

    async fn request(&self, key: &Key, method: &str, body: &str) -> anyhow::Result<String> {
        let hash = body_hash(body.as_bytes());
        let request = Request { method, target: "/v1/models", body_hash: Some(&hash) };
        let headers = btauth::headers(key, &self.receiver, request, self.nonces.next(UnixTime::now())).await?;
        let headers: Vec<String> = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
        let (headers, length) = (headers.concat(), body.len());
        Ok(format!("{method} /v1/models HTTP/1.1\r\nHost: gate\r\ncontent-length: {length}\r\n{headers}\r\n{body}"))
    }
}

async fn exchange(stream: &mut TcpStream, request: &str, buffer: &mut Vec<u8>) -> anyhow::Result<()> {
    stream.write_all(request.as_bytes()).await?;
    buffer.clear();
    while !is_whole(buffer)? {
        ensure!(stream.read_buf(buffer).await? > 0, "the gate closed the connection");
    }
    ensure!(buffer.starts_with(b"HTTP/1.1 200"), "{}", String::from_utf8_lossy(buffer));
    Ok(())
}

/// An unknown client.
struct Attacker {
    gate: SocketAddr,
    id: u16,
    /// Hotkey of a validator, whose key the attacker does not have.
    sender: Hotkey,
    receiver: Hotkey,
    signature: Arc<str>,
}

impl Attacker {
    /// Sends garbage once per second, over a new connection each time.
    async fn run(self, sent: Arc<AtomicU32>) -> anyhow::Result<()> {
        tokio::time::sleep(Duration::from_millis(self.id.into())).await;
        loop {
            let [high, low] = self.id.to_be_bytes();
            let mut connected = connect(self.gate, Ipv4Addr::new(127, 5, high, low)).await;
            // The gate may close the connection at any time, even before `connect` returns.
            match &mut connected {
                Ok(stream) => drop(stream.write_all(self.garbage().as_bytes()).await),
                Err(error) => ensure!(error.kind() == io::ErrorKind::ConnectionReset, "cannot attack: {error}"),
            }
            sent.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Bytes that are no HTTP, half a request, or a request with a forged signature.
    fn garbage(&self) -> String {
        let Self { sender, receiver, signature, .. } = self;
        match self.id % 3 {
            0 => "\0\u{1}\u{2}garbage\r\n\r\n".to_owned(),
            1 => "POST / HTTP/1.1\r\nHost: gate\r\nx-half:".to_owned(),
            _ => format!(
                "POST / HTTP/1.1\r\nHost: gate\r\nx-bittensor-version: 1\r\nx-bittensor-hotkey: {sender}\r\n\
                 x-bittensor-receiver: {receiver}\r\nx-bittensor-nonce: {}\r\nx-bittensor-signature: 0x{signature}\r\n\
                 content-length: 4\r\n\r\nbody",
                UnixTime::now().nanos()
            ),
        }
    }
}

async fn connect(gate: SocketAddr, from: Ipv4Addr) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    socket.connect(gate).await
}
