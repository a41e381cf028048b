//! Probes the axons of other neurons to find out which are alive and reachable.
//!
//! A probe is a signed request for the peer record, with a fresh challenge. It has three possible results. A record
//! that the neuron's hotkey signed for this challenge shows that the neuron is alive. Any other response shows that the
//! address is reachable. If the connection fails, the axon is unreachable.
//!
//! Each neuron chooses its own axon address, so it could direct probes at somebody else's host. Probes are therefore
//! restricted. They only connect to public addresses (unless the Network allows private ones), do not follow redirects,
//! read little data, have a short timeout, contain no secrets, and reach each neuron at most once a minute.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use rand::Rng;
use reqwest::{Client, StatusCode, redirect};
use sidecar_peer::Entry;
use sidecar_peer::handshake::record::{self, PeerRecord, RECORD_BYTES_MAX};
use sidecar_peer::handshake::{Request, Scheme, UnixTime};
use sidecar_util::http::{EntryState, NodeKind};
use sidecar_util::{Hotkey, check_public_ip, random};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::requests::Requests;
use crate::subnet::Subnet;

/// Minimum time between two probes of an axon, unless the Network allows private addresses.
pub(crate) const INTERVAL_MIN: Duration = Duration::from_mins(1);

/// Timeout for a whole probe.
const DEADLINE: Duration = Duration::from_secs(3);

/// Timeout for a probe to connect. It is shorter than [`DEADLINE`], so that a firewall that drops packets is not
/// confused with a program that accepts the connection and sends nothing.
const CONNECT_DEADLINE: Duration = Duration::from_secs(2);

/// Maximum number of concurrent probes. A full subnet takes one minute if every probe times out.
const CONCURRENT: usize = 64;

/// Number of failed probes after which a neuron is inactive.
const MISSES: u32 = 3;

/// Minimum pause between rounds of probes, so that probes that are due at nearly the same time start together.
const TICK: Duration = Duration::from_millis(500);

/// Maximum pause between rounds of probes, so that new neurons are probed soon.
const NEWCOMERS: Duration = Duration::from_secs(5);

/// Result of a probe.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Found {
    /// The neuron sent a valid peer record.
    Alive,
    /// The address accepted the connection, but did not return a valid peer record.
    Answer,
    /// The connection failed.
    Nothing,
    /// The address must not be probed.
    Skipped,
}

impl Found {
    fn name(&self) -> &'static str {
        match self {
            Self::Alive => "alive",
            Self::Answer => "other_answer",
            Self::Nothing => "no_answer",
            Self::Skipped => "address_refused",
        }
    }
}

/// Probes each axon once in `interval`, until `stop`.
pub(crate) async fn run(subnet: Arc<Subnet>, requests: Arc<Requests>, interval: Duration, stop: CancellationToken) {
    let client = Client::builder()
        .no_proxy()
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_DEADLINE)
        .timeout(DEADLINE)
        // An idle connection would be closed long before the next probe.
        .pool_max_idle_per_host(0)
        .build();
    let client = match client {
        Ok(client) => client,
        Err(error) => {
            tracing::error!(%error, "cannot probe axons");
            return;
        }
    };
    let prober = Arc::new(Prober { subnet, requests, client });
    let mut due = HashMap::new();
    let (shortest, longest) = (TICK.min(interval / 4), NEWCOMERS.min(interval / 4));
    let mut wait = Duration::ZERO;
    while stop.run_until_cancelled(tokio::time::sleep(wait)).await.is_some() {
        let local = prober.subnet.network.borrow().allow_private_addresses;
        let targets = plan(&mut due, prober.targets(), self::interval(&prober.subnet, interval));
        let each = targets.into_iter().map(|entry| {
            let prober = prober.clone();
            async move { prober.probe(entry, local).await }.boxed()
        });
        let all = futures::stream::iter(each.collect::<Vec<_>>()).buffer_unordered(CONCURRENT).collect::<()>();
        if stop.run_until_cancelled(all).await.is_none() {
            return;
        }
        prober.subnet.mark_silent();
        let next = due.values().min().map(|at: &Instant| at.saturating_duration_since(Instant::now()));
        wait = next.unwrap_or(longest).clamp(shortest, longest);
    }
}

/// Returns the interval between probes of the same axon: the `configured` value of `--probe-interval-s`, raised to the
/// minimum unless the Network allows private addresses.
pub(crate) fn interval(subnet: &Subnet, configured: Duration) -> Duration {
    let local = subnet.network.borrow().allow_private_addresses;
    if local { configured } else { configured.max(INTERVAL_MIN) }
}

/// Returns how long a neuron counts as alive after it has answered a probe.
pub(crate) fn alive_for(interval: Duration) -> Duration {
    // The start of a probe can be delayed by the jitter, and the probe itself takes up to `DEADLINE`.
    interval * MISSES + interval / 4 + DEADLINE
}

/// Selects the neurons to probe now, and removes neurons that are not targets any more.
fn plan(due: &mut HashMap<Hotkey, Instant>, targets: Vec<Entry>, interval: Duration) -> Vec<Entry> {
    let now = Instant::now();
    let mut before = std::mem::take(due);
    let mut chosen = Vec::new();
    for entry in targets {
        // A new axon address does not make the next probe earlier.
        let at = before.remove(&entry.hotkey).unwrap_or_else(|| now + jitter(interval / 8));
        if at > now {
            due.insert(entry.hotkey, at);
            continue;
        }
        due.insert(entry.hotkey, now + interval + jitter(interval / 8));
        chosen.push(entry);
    }
    chosen
}

/// Returns a random delay of at most `most`, so that sidecars that started together do not probe a neuron at the same
/// moment.
fn jitter(most: Duration) -> Duration {
    most.mul_f64(rand::random_range(0.0..1.0))
}

struct Prober {
    subnet: Arc<Subnet>,
    requests: Arc<Requests>,
    client: Client,
}

impl Prober {
    /// Validators probe all neurons. Miners probe validators only, because `n` miners would otherwise send `n²` probes.
    fn targets(&self) -> Vec<Entry> {
        let kinds: &[NodeKind] = match self.subnet.kind {
            NodeKind::Validator => &[NodeKind::Validator, NodeKind::Miner],
            NodeKind::Miner => &[NodeKind::Validator],
        };
        let entries = kinds.iter().flat_map(|kind| self.subnet.registry.list(*kind).1);
        entries.filter(|entry| entry.axon.is_some() && entry.hotkey != self.subnet.hotkey).collect()
    }

    async fn probe(&self, entry: Entry, local: bool) {
        let found = self.ask(&entry, local).await;
        self.subnet.metrics.probe(found.name());
        let answers = match found {
            Found::Skipped => return,
            Found::Alive | Found::Answer => true,
            Found::Nothing => false,
        };
        let Some(asked) = entry.address() else { return };
        if let Some(change) = self.subnet.registry.reached(&entry.hotkey, asked, answers, UnixTime::now()) {
            debug!(hotkey = %entry.hotkey, %asked, answers, "axon probed");
            self.subnet.announce(&change);
        }
        if found == Found::Alive {
            self.requests.heard_from(&self.subnet, entry.hotkey);
        }
    }

    async fn ask(&self, entry: &Entry, local: bool) -> Found {
        let Some(axon) = &entry.axon else { return Found::Skipped };
        if check_public_ip("axon.ip", axon.ip, local).is_err() || entry.state == EntryState::Inactive && axon.port == 0
        {
            return Found::Skipped;
        }
        let mut challenge = [0; 16];
        random::generator().fill_bytes(&mut challenge);
        let challenge = hex::encode(challenge);
        let target = format!("{}?challenge={challenge}", record::PATH);
        let request = Request { method: "GET", target: &target, body_hash: None };
        let headers = match self.requests.sign(Scheme::Btauth, &entry.hotkey, request, "").await {
            Ok(headers) => headers,
            Err(error) => {
                debug!(%error, "cannot sign a probe");
                return Found::Skipped;
            }
        };
        let url = format!("http://{}{target}", SocketAddr::new(axon.ip, axon.port));
        let mut request = self.client.get(url);
        for (name, value) in headers {
            request = request.header(name, value);
        }
        match request.send().await {
            // An axon is also reachable if it accepts the connection and does not speak HTTP.
            Err(error) if error.is_connect() => Found::Nothing,
            Err(_) => Found::Answer,
            Ok(response) => match self.read(response, entry, &challenge).await {
                Some(_) => Found::Alive,
                None => Found::Answer,
            },
        }
    }

    async fn read(&self, mut response: reqwest::Response, entry: &Entry, challenge: &str) -> Option<PeerRecord> {
        if response.status() != StatusCode::OK {
            return None;
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.ok()? {
            body.extend_from_slice(&chunk);
            if body.len() > RECORD_BYTES_MAX {
                return None;
            }
        }
        let record = PeerRecord::read(&body, &entry.hotkey, challenge, UnixTime::now());
        let (netuid, genesis) = (self.subnet.network.borrow().netuid, self.subnet.chain.view().genesis_hash);
        match record {
            Ok(record) if record.netuid == netuid && record.genesis_hash == genesis => Some(record),
            Ok(_) => {
                debug!(hotkey = %entry.hotkey, "the peer record is for another subnet or chain");
                None
            }
            Err(error) => {
                debug!(hotkey = %entry.hotkey, %error, "the response is not a valid peer record");
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use sidecar_util::http::EntryReason;
    use sidecar_util::{Axon, AxonProtocol, Tao, Uid};

    use super::*;

    fn entry(id: u8, port: u16) -> Entry {
        Entry {
            hotkey: [id; 32].into(),
            kind: NodeKind::Miner,
            uid: Uid(id.into()),
            coldkey: [0; 32].into(),
            state: EntryState::Discovered,
            reason: EntryReason::Registered,
            stake: Tao::ZERO,
            validator_permit: false,
            axon: Some(Axon { ip: [1, 1, 1, 1].into(), port, protocol: AxonProtocol::Tcp, version: 1, block: 0 }),
            block: 1,
            liveness: sidecar_peer::Liveness::Unknown,
            reachability: None,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn neuron_with_changing_address_is_probed_once_per_interval() {
        let (mut due, mut asked) = (HashMap::new(), HashMap::<Hotkey, Vec<Instant>>::new());
        let start = Instant::now();
        for tick in 0..1200_u32 {
            let port = 8000 + u16::try_from(tick).unwrap();
            for entry in plan(&mut due, (0..20).map(|id| entry(id, port)).collect(), INTERVAL_MIN) {
                asked.entry(entry.hotkey).or_default().push(Instant::now());
            }
            tokio::time::advance(TICK).await;
        }
        assert_eq!(asked.len(), 20);
        for times in asked.into_values() {
            assert!(times[0] - start <= INTERVAL_MIN / 4, "the first probe is early");
            assert!(times.len() >= 8);
            assert!(times.windows(2).all(|pair| pair[1] - pair[0] >= INTERVAL_MIN));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn removed_neurons_are_forgotten() {
        let mut due = HashMap::new();
        plan(&mut due, vec![entry(1, 1), entry(2, 1)], INTERVAL_MIN);
        assert_eq!(due.len(), 2);
        plan(&mut due, vec![entry(2, 1)], INTERVAL_MIN);
        assert_eq!(due.len(), 1);
    }
}
