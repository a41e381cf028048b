//! Decides whether a miner is serving validators. The operator's conditions, trials and rollouts use this verdict.
//!
//! The sidecar checks that it can connect to the miner's port. With the axon gate, it also sees the result of each
//! verified request. Unverified requests cannot influence the verdict. The verdict never affects the pod's readiness,
//! because a pod that is removed from its Service would not receive the request that clears the failure.

mod callers;
mod record;

use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use procfs_core::net::{TcpNetEntries, TcpState};
use procfs_core::{ExplicitSystemInfo, FromBufReadSI as _};
use sidecar_peer::handshake::UnixTime;
use sidecar_util::http::{RequestsStatus, ServingStatus};
use sidecar_util::{Metagraph, Uid, ValueError};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

pub(crate) use self::record::Outcome;
use self::record::Record;

/// Interval between checks of the miner's port while it is open. Some servers log every connection.
const OPEN_INTERVAL: Duration = Duration::from_secs(15);
/// Interval between checks of the miner's port while it is closed. It is short, because the miner does not notice these
/// checks, and a rollout waits for the result before it updates the next miner.
const CLOSED_INTERVAL: Duration = Duration::from_secs(2);
/// Time between two checks for open connections while the pod is stopping.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for connecting to the miner's port, which is in the same pod.
const CONNECT_DEADLINE: Duration = Duration::from_secs(3);
/// Minimum time that a validator must have waited for a response, or for its next part, for a disconnect to count as a
/// timeout. The SDK's default timeout is 12 seconds.
const ABANDONED_AFTER: Duration = Duration::from_secs(5);

/// Host and port at which the program listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgramAddress {
    host: String,
    port: u16,
}

impl FromStr for ProgramAddress {
    type Err = ValueError;

    /// Parses `HOST:PORT`. An IPv6 address needs no brackets, because Kubernetes provides a pod's address without them.
    fn from_str(text: &str) -> Result<Self, ValueError> {
        let (host, port) = text.rsplit_once(':').unwrap_or_default();
        let host = host.trim_matches(['[', ']']).to_owned();
        match port.parse() {
            Ok(port @ 1..) if !host.is_empty() && !host.contains('/') => Ok(Self { host, port }),
            _ => Err(ValueError::new("--axon-program", text, "is not a host and a port, such as 127.0.0.1:8091")),
        }
    }
}

/// Tracks whether the miner is listening on its port and answering validators.
pub(crate) struct Serving {
    address: ProgramAddress,
    has_gate: bool,
    record: Mutex<Record>,
    /// The number of requests that the axon gate has forwarded to the miner and that have not finished.
    open: watch::Sender<usize>,
}

impl Serving {
    pub(crate) fn new(address: ProgramAddress, has_gate: bool) -> Arc<Self> {
        Arc::new(Self { address, has_gate, record: Mutex::new(Record::new(now_s())), open: watch::Sender::new(0) })
    }

    pub(crate) fn status(&self, metagraph: Option<&Metagraph>) -> ServingStatus {
        let neurons = metagraph.iter().flat_map(|metagraph| &metagraph.neurons);
        let stakes: Vec<_> = neurons
            .filter(|neuron| neuron.validator_permit)
            .map(|neuron| (neuron.uid, neuron.total_stake.rao))
            .collect();
        let record = self.record.lock();
        let (state, since_s, detail) = record.verdict(self.address.port, now_s());
        let unserved_stake = record.callers.unserved(&stakes, now_s());
        let requests = self.has_gate.then(|| RequestsStatus { unserved_stake, ..record.requests.clone() });
        ServingStatus { state, detail, since_s, port: self.address.port, requests }
    }

    /// Starts tracking a verified request from `validator`.
    pub(crate) fn begin(self: &Arc<Self>, validator: Uid) -> OpenRequest {
        self.open.send_modify(|open| *open += 1);
        OpenRequest { serving: self.clone(), validator, last_progress: Instant::now(), is_counted: false }
    }

    /// Counts a request that exceeds the gate's body size limit. The sender is usually unknown, because most schemes
    /// need the body to verify the signature.
    pub(crate) fn note_too_large(&self, validator: Option<Uid>) {
        let mut record = self.record.lock();
        record.requests.last_too_large_s = Some(now_s());
        if let Some(validator) = validator {
            record.note_request(validator, Outcome::TooLarge, now_s());
        } else {
            record.note_refusal("body_too_large");
        }
    }

    /// Counts a request that the axon gate has refused. Refusals do not affect whether the miner counts as serving.
    pub(crate) fn note_refusal(&self, reason: &str) {
        self.record.lock().note_refusal(reason);
    }

    /// Waits until the miner has no open requests. Without the axon gate, every connection to the miner's port counts
    /// as an open request.
    pub(crate) async fn until_idle(&self) {
        if self.has_gate {
            let _ = self.open.subscribe().wait_for(|open| *open == 0).await;
            return;
        }
        while has_connection(self.address.port).await {
            sleep(IDLE_INTERVAL).await;
        }
    }

    /// Checks the port until `stop`.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let checks = async {
            loop {
                let connect = TcpStream::connect((self.address.host.as_str(), self.address.port));
                let is_open = matches!(timeout(CONNECT_DEADLINE, connect).await, Ok(Ok(_)));
                self.record.lock().note_port(is_open, now_s());
                sleep(if is_open { OPEN_INTERVAL } else { CLOSED_INTERVAL }).await;
            }
        };
        stop.run_until_cancelled(checks).await;
    }
}

/// A request that the program is handling. The HTTP server drops it when the validator closes its connection.
pub(crate) struct OpenRequest {
    serving: Arc<Serving>,
    validator: Uid,
    last_progress: Instant,
    is_counted: bool,
}

impl OpenRequest {
    /// Records that the miner has sent part of its response.
    pub(crate) fn note_progress(&mut self) {
        self.last_progress = Instant::now();
    }

    /// Records that the miner has sent a response status, which proves that its port is open.
    pub(crate) fn note_status(&mut self) {
        self.serving.record.lock().note_port(true, now_s());
    }

    /// Records the outcome of the request. Only the first call has an effect.
    pub(crate) fn finish(&mut self, outcome: Outcome) {
        if !self.is_counted {
            self.is_counted = true;
            self.serving.record.lock().note_request(self.validator, outcome, now_s());
        }
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        if self.last_progress.elapsed() >= ABANDONED_AFTER {
            self.finish(Outcome::Timeout);
        }
        self.serving.open.send_modify(|open| *open -= 1);
    }
}

/// Whether Linux lists an established connection to a port of this network namespace.
async fn has_connection(port: u16) -> bool {
    let is_little_endian = cfg!(target_endian = "little");
    let system = ExplicitSystemInfo { boot_time_secs: 0, ticks_per_second: 0, page_size: 0, is_little_endian };
    for file in ["/proc/net/tcp", "/proc/net/tcp6"] {
        let table = tokio::fs::read(file).await.unwrap_or_default();
        let Ok(TcpNetEntries(sockets)) = TcpNetEntries::from_buf_read(&table[..], &system) else { continue };
        if sockets.iter().any(|socket| socket.state == TcpState::Established && socket.local_address.port() == port) {
            return true;
        }
    }
    false
}

fn now_s() -> u64 {
    UnixTime::now().millis() / 1000
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_has_a_host_and_a_port() {
        for (text, host) in [("10.0.0.1:80", "10.0.0.1"), ("fd00::1:80", "fd00::1"), ("[::1]:80", "::1"), ("a:80", "a")]
        {
            assert_eq!(text.parse::<ProgramAddress>().unwrap(), ProgramAddress { host: host.into(), port: 80 });
        }
        for text in ["", "8091", ":8091", "a:0", "a:65536", "http://a:80"] {
            let error = text.parse::<ProgramAddress>().unwrap_err().to_string();
            assert!(error.starts_with(&format!("--axon-program: `{text}` is not a host and a port")), "{error}");
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn program_without_the_gate_is_idle_when_its_connections_have_ended() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let client = TcpStream::connect(address).await.unwrap();
        let _accepted = listener.accept().await.unwrap();
        assert!(has_connection(address.port()).await);
        drop(client);
        let serving = Serving::new(address.to_string().parse().unwrap(), false);
        timeout(Duration::from_mins(1), serving.until_idle()).await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn request_fails_if_its_validator_has_waited_in_vain() {
        let serving = Serving::new("127.0.0.1:1".parse().unwrap(), true);
        serving.record.lock().note_port(true, now_s());
        for (seconds, failed) in [(4, 0), (5, 1)] {
            let request = serving.begin(Uid(0));
            sleep(Duration::from_secs(seconds)).await;
            drop(request);
            assert_eq!(serving.status(None).requests.unwrap().failed, failed);
        }
        // A validator may leave a stream as soon as it has read enough.
        let mut request = serving.begin(Uid(0));
        sleep(Duration::from_mins(1)).await;
        request.note_progress();
        drop(request);
        assert_eq!(serving.status(None).requests.unwrap().failed, 1);
    }
}
