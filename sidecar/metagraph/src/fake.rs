//! An in-memory chain for testing code that uses a [`ChainSource`], without a network.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use sidecar_util::{Alpha, BlockHash, Endpoint, EpochConsensus, Hotkey, Metagraph, NetUid, Neuron, Score, Tao, Uid};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::ChainError;
use crate::rpc::CALL_DEADLINE;
use crate::source::{ChainSource, Connect, Head, Heads};
use crate::subnet_state::SubnetState;

/// A chain with one subnet. Clones are the same chain.
#[derive(Debug, Clone)]
pub struct FakeChain {
    state: Arc<Mutex<State>>,
    /// Announces blocks. The counter changes when all connections are dropped.
    heads: watch::Sender<(Head, u64)>,
    /// Announces final blocks.
    finalized: watch::Sender<Head>,
}

#[derive(Debug)]
struct State {
    genesis_hash: BlockHash,
    spec_version: u32,
    block_time: Option<Duration>,
    netuid: NetUid,
    neurons: Option<Vec<Neuron>>,
    registered_at: u64,
    successors: BTreeMap<Hotkey, Hotkey>,
    faults: Faults,
    connections: u64,
    metagraph_calls: u64,
    /// Time of the first metagraph call for each block number.
    queued_at: BTreeMap<u64, Instant>,
}

/// Faults that stay active until the next change.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "each fault is on or off, in any combination")]
pub struct Faults {
    /// New connections are refused.
    pub refuse: bool,
    /// Calls get no response and blocks are not announced, as with a half-open socket.
    pub hang: bool,
    /// Number of upcoming metagraph calls that fail.
    pub fail_calls: u32,
    /// Metagraph responses cannot be decoded.
    pub undecodable: bool,
    /// New blocks arrive, but none becomes final.
    pub finality_stall: bool,
    /// Calls are rejected by a rate limit.
    pub rate_limit: bool,
    /// Final blocks are not announced, although calls return them.
    pub silent_finality: bool,
    /// The best block is hours old.
    pub behind: bool,
    /// Connections and metagraph calls are rejected after 40 seconds, as by a gateway whose queue is full.
    pub queue_full: bool,
    /// Duration of a metagraph call. It fails if this is above the time limit of calls.
    pub metagraph_delay: Duration,
    /// Time from the first metagraph call for a block until the calls for that block succeed, as in the queue of a gateway.
    pub queue_time: Duration,
}

impl FakeChain {
    /// A chain at block 1 with these neurons in its subnet.
    pub fn new(netuid: NetUid, neurons: Vec<Neuron>) -> Self {
        let state = State {
            genesis_hash: BlockHash([0xaa; 32]),
            spec_version: 1,
            block_time: Some(Duration::from_secs(12)),
            netuid,
            neurons: Some(neurons),
            registered_at: 0,
            successors: BTreeMap::new(),
            faults: Faults::default(),
            connections: 0,
            metagraph_calls: 0,
            queued_at: BTreeMap::new(),
        };
        let (heads, finalized) = (watch::Sender::new((head(1), 0)), watch::Sender::new(head(1)));
        Self { state: Arc::new(Mutex::new(state)), heads, finalized }
    }

    /// Sets the genesis hash.
    #[must_use]
    pub fn with_genesis(self, genesis_hash: BlockHash) -> Self {
        self.state.lock().genesis_hash = genesis_hash;
        self
    }

    /// Sets the block time.
    #[must_use]
    pub fn with_block_time(self, block_time: Option<Duration>) -> Self {
        self.state.lock().block_time = block_time;
        self
    }

    /// Creates and announces the next block, which is final at once.
    pub fn advance(&self) {
        let number = self.heads.borrow().0.number + 1;
        self.set_block(number);
    }

    /// Goes to a block with any number.
    pub fn set_block(&self, number: u64) {
        self.set_head(head(number));
    }

    /// Replaces the best block, which is not final, by another one.
    pub fn reorganise(&self) -> Head {
        let mut other = self.heads.borrow().0;
        other.hash.0[31] = other.hash.0[31].wrapping_add(1);
        self.heads.send_modify(|(current, _)| *current = other);
        other
    }

    /// Makes the best block final.
    pub fn finalize(&self) {
        let best = self.heads.borrow().0;
        self.finalized.send_replace(best);
    }

    fn set_head(&self, head: Head) {
        self.heads.send_modify(|(current, _)| *current = head);
        if !self.state.lock().faults.finality_stall {
            self.finalize();
        }
    }

    /// Changes the neurons of the subnet. `None` removes the subnet. The next call returns the change.
    pub fn set_neurons(&self, neurons: Option<Vec<Neuron>>) {
        self.state.lock().neurons = neurons;
    }

    /// Gives the netuid to a new subnet with these neurons, in the next block.
    pub fn replace_subnet(&self, neurons: Vec<Neuron>) {
        self.set_neurons(Some(neurons));
        self.state.lock().registered_at = self.heads.borrow().0.number + 1;
        self.advance();
    }

    /// Gives the neuron of a hotkey to another hotkey, in the next block.
    pub fn swap_hotkey(&self, old: Hotkey, new: Hotkey) {
        let mut state = self.state.lock();
        state.neurons.iter_mut().flatten().filter(|neuron| neuron.hotkey == old).for_each(|neuron| neuron.hotkey = new);
        state.successors.insert(old, new);
        drop(state);
        self.advance();
    }

    /// Replaces the active faults.
    pub fn set_faults(&self, faults: Faults) {
        self.state.lock().faults = faults;
    }

    /// Closes all connections.
    pub fn drop_connections(&self) {
        self.heads.send_modify(|(_, generation)| *generation += 1);
    }

    /// Number of accepted connections.
    pub fn connections(&self) -> u64 {
        self.state.lock().connections
    }

    /// Number of metagraph calls, including failed ones.
    pub fn metagraph_calls(&self) -> u64 {
        self.state.lock().metagraph_calls
    }

    async fn wait_in_queue(&self, operation: &'static str) -> Result<(), ChainError> {
        if self.state.lock().faults.queue_full {
            tokio::time::sleep(Duration::from_secs(40)).await;
            return Err(ChainError::RateLimited { operation, detail: "-32005".into(), retry_after: None });
        }
        Ok(())
    }

    async fn check_faults(&self, generation: u64, operation: &'static str) -> Result<(), ChainError> {
        if self.state.lock().faults.hang {
            let after = CALL_DEADLINE;
            tokio::time::sleep(after).await;
            return Err(ChainError::Timeout { operation, after });
        }
        if self.state.lock().faults.rate_limit {
            return Err(ChainError::RateLimited { operation, detail: "429".into(), retry_after: None });
        }
        if self.heads.borrow().1 == generation { Ok(()) } else { Err(ChainError::Disconnected { operation }) }
    }
}

/// A neuron with this stake and a validator permit. All other values are zero.
pub fn neuron(uid: u16, hotkey: Hotkey, stake: Tao) -> Neuron {
    Neuron {
        uid: Uid(uid),
        hotkey,
        coldkey: [0xcc; 32].into(),
        active: true,
        validator_permit: true,
        total_stake: stake,
        alpha_stake: Alpha::from_rao(stake.rao),
        tao_stake: Tao::ZERO,
        incentive: Score(0),
        consensus: Score(0),
        dividends: Score(0),
        vtrust: Score(0),
        emission: Alpha::ZERO,
        last_update: 0,
        registered_at: 0,
        axon: None,
    }
}

/// The block of the fake chain with this number.
pub fn head(number: u64) -> Head {
    let mut hash = [0xbb; 32];
    hash[..8].copy_from_slice(&number.to_le_bytes());
    Head { number, hash: BlockHash(hash) }
}

struct FakeConnection {
    chain: FakeChain,
    endpoint: Endpoint,
    generation: u64,
}

impl FakeConnection {
    /// Streams the best or the final blocks, starting with the current one.
    fn follow(&self, head: fn(&FakeChain) -> Head, is_silent: fn(&Faults) -> bool) -> Heads {
        let (chain, generation) = (self.chain.clone(), self.generation);
        // Both channels are watched, because a dropped connection also ends the stream of final blocks.
        let (heads, finalized) = (chain.heads.subscribe(), chain.finalized.subscribe());
        let next = move |(mut heads, mut finalized, last): (watch::Receiver<_>, watch::Receiver<_>, Option<Head>)| {
            let chain = chain.clone();
            async move {
                loop {
                    heads.mark_unchanged();
                    finalized.mark_unchanged();
                    if chain.heads.borrow().1 != generation {
                        return None;
                    }
                    let now = head(&chain);
                    if last != Some(now) && !is_silent(&chain.state.lock().faults) {
                        return Some((Ok(now), (heads, finalized, Some(now))));
                    }
                    tokio::select! {
                        changed = heads.changed() => changed.ok()?,
                        changed = finalized.changed() => changed.ok()?,
                    }
                }
            }
        };
        stream::unfold((heads, finalized, None), next).boxed()
    }
}

#[async_trait]
impl Connect for FakeChain {
    async fn connect(&self, endpoint: &str) -> Result<Arc<dyn ChainSource>, ChainError> {
        {
            let mut state = self.state.lock();
            if state.faults.refuse {
                let source = "connection refused".into();
                return Err(ChainError::Connect { endpoint: endpoint.into(), source });
            }
            state.connections += 1;
        }
        let generation = self.heads.borrow().1;
        self.check_faults(generation, "a connection").await?;
        self.wait_in_queue("a connection").await?;
        Ok(Arc::new(FakeConnection { chain: self.clone(), endpoint: endpoint.into(), generation }))
    }
}

/// Several fake chains by endpoint. Unknown endpoints refuse connections.
#[async_trait]
impl Connect for BTreeMap<String, FakeChain> {
    async fn connect(&self, endpoint: &str) -> Result<Arc<dyn ChainSource>, ChainError> {
        match self.get(endpoint) {
            Some(chain) => chain.connect(endpoint).await,
            None => Err(ChainError::Connect { endpoint: endpoint.into(), source: "no such host".into() }),
        }
    }
}

#[async_trait]
impl ChainSource for FakeConnection {
    fn genesis_hash(&self) -> BlockHash {
        self.chain.state.lock().genesis_hash
    }

    fn spec_version(&self) -> Option<u32> {
        Some(self.chain.state.lock().spec_version)
    }

    fn block_time(&self) -> Option<Duration> {
        self.chain.state.lock().block_time
    }

    async fn head(&self) -> Result<Head, ChainError> {
        self.chain.check_faults(self.generation, "the best block").await?;
        Ok(self.chain.heads.borrow().0)
    }

    async fn check_current(&self) -> Result<(), ChainError> {
        if self.chain.state.lock().faults.behind {
            return Err(ChainError::Behind { endpoint: self.endpoint.clone() });
        }
        Ok(())
    }

    async fn finalized_head(&self) -> Result<Head, ChainError> {
        self.chain.check_faults(self.generation, "the final block").await?;
        Ok(*self.chain.finalized.borrow())
    }

    async fn heads(&self) -> Result<Heads, ChainError> {
        self.chain.check_faults(self.generation, "new blocks").await?;
        Ok(self.follow(|chain| chain.heads.borrow().0, |faults| faults.hang))
    }

    async fn finalized_heads(&self) -> Result<Heads, ChainError> {
        self.chain.check_faults(self.generation, "final blocks").await?;
        Ok(self.follow(|chain| *chain.finalized.borrow(), |faults| faults.hang || faults.silent_finality))
    }

    async fn subnet(
        &self,
        netuid: NetUid,
        hotkey: Option<Hotkey>,
        at: Head,
    ) -> Result<Option<SubnetState>, ChainError> {
        self.chain.check_faults(self.generation, "the metagraph").await?;
        let delay = {
            let mut state = self.chain.state.lock();
            let waited = state.queued_at.entry(at.number).or_insert_with(Instant::now).elapsed();
            state.faults.metagraph_delay + state.faults.queue_time.saturating_sub(waited)
        };
        self.chain.wait_in_queue("the metagraph").await?;
        tokio::time::sleep(delay.min(CALL_DEADLINE)).await;
        if delay > CALL_DEADLINE {
            return Err(ChainError::Timeout { operation: "the metagraph", after: CALL_DEADLINE });
        }
        let mut state = self.chain.state.lock();
        state.metagraph_calls += 1;
        if state.faults.fail_calls > 0 {
            state.faults.fail_calls -= 1;
            return Err(ChainError::Rpc { operation: "the metagraph", source: "internal error".into() });
        }
        if state.faults.undecodable {
            return Err(ChainError::Decode { what: "the metagraph", source: "field `hotkeys` is missing".into() });
        }
        let neurons = state.neurons.clone().filter(|_| state.netuid == netuid);
        let metagraph = neurons.map(|neurons| Metagraph {
            netuid,
            block: at.number,
            block_hash: at.hash,
            tempo: 360,
            last_step: 0,
            blocks_since_last_step: at.number,
            other_mechanisms: Vec::new(),
            market: sidecar_util::Market::default(),
            epoch_consensus: EpochConsensus::Yuma,
            limits: sidecar_util::SubnetLimits::default(),
            neurons,
        });
        let successor = hotkey.and_then(|hotkey| state.successors.get(&hotkey).copied());
        Ok(metagraph.map(|metagraph| SubnetState {
            metagraph: Ok(metagraph),
            registered_at: Some(state.registered_at),
            successor,
        }))
    }
}
