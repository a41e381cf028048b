//! An in-process network for tests. Members call each other directly, and tests can cut or slow down connections.
//!
//! Messages are encoded and decoded as on a real network. A call to a closed address fails immediately, like a refused
//! connection. A call over a cut connection gets no reply, as if a firewall had dropped it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ed25519_dalek::{Signer as _, SigningKey};
use parking_lot::Mutex;
use sidecar_store::keyspace::{Command, Operation, Put};
use sidecar_util::config::Member;
use sidecar_util::{Hotkey, Sign, SignError};

use crate::node::ConsensusManager;
use crate::rpc::transport::{PeerTransport, TransportError};
use crate::rpc::wire::{PeerReply, PeerRequest};

/// The command that sets a key.
pub fn put(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> Command {
    let put = Put { key: key.into(), value: value.into(), ..Put::default() };
    Operation::Put(put).into()
}

/// Lets each flush of a member take this time on the clock of [`FakeNetwork::with_paused_clock`].
pub fn set_flush_time(member: &ConsensusManager, time: Duration) {
    if let Some(disk) = member.simulated_disk() {
        disk.set_flush_time(time);
    }
}

/// A hotkey for tests.
pub struct FakeKey(SigningKey);

impl FakeKey {
    /// The hotkey with a seed.
    pub fn new(seed: u8) -> Arc<Self> {
        Arc::new(Self(SigningKey::from_bytes(&[seed; 32])))
    }
}

#[async_trait]
impl Sign for FakeKey {
    fn hotkey(&self) -> Hotkey {
        self.0.verifying_key().to_bytes().into()
    }

    async fn sign(&self, message: &[u8]) -> Result<[u8; 64], SignError> {
        Ok(self.0.sign(message).to_bytes())
    }
}

/// A network for tests. Clones refer to the same network.
#[derive(Clone, Default)]
pub struct FakeNetwork {
    state: Arc<Mutex<NetworkState>>,
}

#[derive(Default)]
struct NetworkState {
    /// Members by address.
    members: BTreeMap<String, (Hotkey, ConsensusManager)>,
    /// Cut connections, as pairs of sender and receiver.
    cut: BTreeSet<(Hotkey, Hotkey)>,
    /// Kinds of requests that no member can read, as if the members ran an earlier release.
    unreadable: BTreeSet<&'static str>,
    /// Delay of each message.
    latency: Duration,
    /// Number of calls of each kind.
    calls: BTreeMap<&'static str, usize>,
}

impl FakeNetwork {
    /// Creates a network without members.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates a network for a test with tokio's paused clock, in which no timeout depends on the speed of the machine.
    ///
    /// The paused clock jumps to the next timer when all tasks wait, also while they wait for the thread that writes a log. This
    /// network advances the clock in steps of a millisecond, and lets all disks finish between two steps.
    pub fn with_paused_clock() -> Self {
        let network = Self::new();
        let state = Arc::downgrade(&network.state);
        tokio::spawn(async move {
            while let Some(state) = state.upgrade() {
                let members: Vec<ConsensusManager> =
                    state.lock().members.values().map(|(_, member)| member.clone()).collect();
                while members.iter().any(ConsensusManager::is_flushing) {
                    std::thread::sleep(Duration::from_micros(100));
                }
                tokio::time::sleep(Duration::from_millis(1)).await;
                members.iter().filter_map(ConsensusManager::simulated_disk).for_each(|disk| disk.tick());
            }
        });
        network
    }

    /// The transport for one member.
    pub fn transport(&self, hotkey: Hotkey) -> Arc<dyn PeerTransport> {
        Arc::new(FakeTransport { network: self.clone(), hotkey })
    }

    /// Makes a member reachable at its address.
    pub fn open(&self, member: &Member, consensus: ConsensusManager) {
        self.state.lock().members.insert(member.address.clone(), (member.hotkey, consensus));
    }

    /// Makes an address unreachable.
    pub fn close(&self, address: &str) {
        self.state.lock().members.remove(address);
    }

    /// Cuts the connection from one member to another. The opposite direction still works.
    pub fn cut(&self, from: Hotkey, to: Hotkey) {
        self.state.lock().cut.insert((from, to));
    }

    /// Cuts the connections between a member and all others, in both directions.
    pub fn isolate(&self, member: Hotkey, others: impl IntoIterator<Item = Hotkey>) {
        let mut state = self.state.lock();
        for other in others {
            state.cut.extend([(member, other), (other, member)]);
        }
    }

    /// Makes all members refuse one kind of request, like an earlier release that cannot decode it.
    pub fn make_unreadable(&self, kind: &'static str) {
        self.state.lock().unreadable.insert(kind);
    }

    /// Restores all connections, and makes all requests readable.
    pub fn heal(&self) {
        let mut state = self.state.lock();
        state.cut.clear();
        state.unreadable.clear();
    }

    /// Number of calls of one kind so far.
    pub fn calls(&self, kind: &str) -> usize {
        self.state.lock().calls.get(kind).copied().unwrap_or_default()
    }

    /// Delays each message by `latency`.
    pub fn set_latency(&self, latency: Duration) {
        self.state.lock().latency = latency;
    }

    fn is_cut(&self, from: Hotkey, to: Hotkey) -> bool {
        self.state.lock().cut.contains(&(from, to))
    }

    fn latency(&self) -> Duration {
        self.state.lock().latency
    }
}

struct FakeTransport {
    network: FakeNetwork,
    hotkey: Hotkey,
}

impl FakeTransport {
    async fn carry(&self, peer: &Member, request: PeerRequest) -> Result<PeerReply, TransportError> {
        let malformed = |cause: crate::WireError| TransportError::Malformed {
            address: peer.address.clone(),
            cause: cause.to_string(),
        };
        *self.network.state.lock().calls.entry(request.kind()).or_default() += 1;
        self.travel(self.hotkey, peer.hotkey).await;
        let request = PeerRequest::decode(&request.encode()).map_err(malformed)?;
        let refused =
            |cause: &str| TransportError::Unreachable { address: peer.address.clone(), cause: cause.to_owned() };
        let (member, sender) = {
            let state = self.network.state.lock();
            let sender = state.members.values().find(|(hotkey, _)| *hotkey == self.hotkey).cloned();
            (state.members.get(&peer.address).cloned(), sender)
        };
        // A real transport verifies the certificates of both sides.
        let Some((_, consensus)) = member.filter(|(hotkey, _)| *hotkey == peer.hotkey) else {
            return Err(refused("connection refused"));
        };
        if !consensus.accepts(&self.hotkey) || sender.is_some_and(|(_, sender)| !sender.accepts(&peer.hotkey)) {
            return Err(refused("not a member of the group"));
        }
        let is_unreadable = self.network.state.lock().unreadable.contains(request.kind());
        let reply = if is_unreadable {
            crate::WireError::Decode(serde::de::Error::custom("unknown kind of request")).into()
        } else {
            consensus.handle(request, Some(self.hotkey)).await
        };
        self.travel(peer.hotkey, self.hotkey).await;
        PeerReply::decode(&reply.encode()).map_err(malformed)
    }

    /// Waits for the latency. Never returns if the connection is cut.
    async fn travel(&self, from: Hotkey, to: Hotkey) {
        let latency = self.network.latency();
        if !latency.is_zero() {
            tokio::time::sleep(latency).await;
        }
        if self.network.is_cut(from, to) {
            std::future::pending::<()>().await;
        }
    }
}

#[async_trait]
impl PeerTransport for FakeTransport {
    async fn call(&self, peer: &Member, request: PeerRequest, timeout: Duration) -> Result<PeerReply, TransportError> {
        tokio::time::timeout(timeout, self.carry(peer, request))
            .await
            .map_err(|_| TransportError::Timeout { address: peer.address.clone(), timeout })?
    }
}
