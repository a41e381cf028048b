//! An in-memory chain with one account, for simulating submitters. A foreign signer uses the same account.
//!
//! Its subtensor nodes lose, ban and reject extrinsics as Substrate's transaction pools do. The chain reorganises,
//! upgrades its runtime and pauses finality. All faults and delays are derived from a seed and from Tokio's clock,
//! which simulations pause. No two participants act in the same millisecond ([`Line`]), so a seed always produces the
//! same schedule.
//!
//! This is separate from [`crate::fake`], which has neurons but does not support extrinsics.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use sidecar_util::{BlockHash, Coldkey, Endpoint, Hotkey, NetUid, Tao};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::authority::Signatory;
use super::beacon::Beacon;
use super::call::Call;
use super::chain_link::{ChainLink, Connector, Link};
use super::failure::{FailureClass, Pause, Refusal, SubmitError};
use super::journal::{CallResult, ChainEvent, ExtrinsicHash};
use super::link::{Era, Found, SignError, Tips};
use super::plan::{Plan, Planned};
use super::request::Request;
use super::second_signer::{Findings, ForeignExtrinsic, NeuronPart, OwnActivity, Watched};
use super::unsigned::Signed;
use crate::ChainError;
use crate::source::Head;

/// Time between two blocks, in milliseconds.
const BLOCK_MS: u64 = 3_000;

/// Number of nodes. The addresses of their endpoints end with their numbers.
const NODES: usize = 2;

/// Number of blocks by which finality is behind the best block.
const FINALITY_LAG: u64 = 3;

/// Number of blocks for which a pool rejects an extrinsic that became invalid or was in a block.
const BAN_BLOCKS: u64 = 20;

/// Era of the SDKs.
const FOREIGN_ERA_BLOCKS: u64 = 128;

/// Time after which a client gives up a call.
const CALL_DEADLINE_MS: u64 = 9_000;

/// Number of participants that can act independently of each other.
const LINES: u64 = 32;

/// An extrinsic in a block of the best chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inclusion {
    /// Number of the block.
    pub block: u64,
    /// Hash of the extrinsic.
    pub extrinsic_hash: ExtrinsicHash,
    /// Whether its call succeeded.
    pub has_succeeded: bool,
}

#[derive(Debug, Clone)]
struct Extrinsic {
    request: Request,
    signer: String,
    nonce: u64,
    /// Index of the block that its era begins with.
    birth: usize,
    death: u64,
    runtime: u32,
    /// Whether a pool has accepted it.
    is_known: bool,
}

#[derive(Debug, Clone)]
struct Block {
    number: u64,
    parent: usize,
    /// Version of the runtime after this block.
    runtime: u32,
    /// Nonce of the account after this block.
    nonce: u64,
    /// Indices of extrinsics, and whether their calls succeeded.
    extrinsics: Vec<(usize, bool)>,
}

/// A node that receives no blocks, but responds.
#[derive(Debug, Clone, Copy)]
struct Stalled {
    best: usize,
    finalized: usize,
    /// Number of the block at which the node recovers.
    until: u64,
}

#[derive(Debug, Clone, Default)]
struct Node {
    pool: BTreeSet<usize>,
    /// Extrinsics with the first block at which the pool accepts them again.
    banned: BTreeMap<usize, u64>,
    stalled: Option<Stalled>,
    /// Increases when all connections are lost.
    cuts: u64,
}

struct State {
    rng: StdRng,
    is_calm: bool,
    blocks: Vec<Block>,
    best: usize,
    finalized: usize,
    /// Finality is paused until this block.
    unfinal_until: u64,
    is_upgrading: bool,
    extrinsics: Vec<Extrinsic>,
    nodes: [Node; NODES],
    trace: Vec<String>,
}

/// The chain. Clones are the same chain.
#[derive(Clone)]
pub struct SimulatedChain {
    state: Arc<Mutex<State>>,
    heads: watch::Sender<usize>,
    start: Instant,
    seed: u64,
}

impl SimulatedChain {
    /// A chain for the schedule with this number. Tokio's clock must be paused.
    pub fn new(seed: u64) -> Self {
        let genesis = Block { number: 100, parent: 0, runtime: 1, nonce: 0, extrinsics: Vec::new() };
        let state = State {
            rng: StdRng::seed_from_u64(seed),
            is_calm: false,
            blocks: vec![genesis],
            best: 0,
            finalized: 0,
            unfinal_until: 0,
            is_upgrading: false,
            extrinsics: Vec::new(),
            nodes: [Node::default(), Node::default()],
            trace: Vec::new(),
        };
        Self { state: Arc::new(Mutex::new(state)), heads: watch::Sender::new(0), start: Instant::now(), seed }
    }

    /// Produces blocks forever, and injects faults until `trouble` has elapsed.
    pub async fn run(&self, trouble: Duration) {
        let line = self.line(0);
        loop {
            line.wait(BLOCK_MS - 1).await;
            let best = {
                let mut state = self.state.lock();
                if !state.is_calm && self.start.elapsed() >= trouble {
                    state.calm_down();
                    self.note_in(&mut state, "the faults end");
                }
                let before = state.trace.len();
                state.next_block();
                for line in &mut state.trace[before..] {
                    *line = format!("{:>7} ms {line}", self.start.elapsed().as_millis());
                }
                state.best
            };
            self.heads.send_replace(best);
        }
    }

    /// A participant with a unique number. The chain itself has number 0.
    ///
    /// # Panics
    /// If the number is above 31.
    pub fn line(&self, number: u64) -> Line {
        assert!(number < LINES, "there are {LINES} lines");
        let rng = StdRng::seed_from_u64(self.seed.wrapping_mul(LINES).wrapping_add(number));
        Line { chain: self.clone(), number, rng: Arc::new(Mutex::new(rng)) }
    }

    /// Whether the faults are over.
    pub fn is_calm(&self) -> bool {
        self.state.lock().is_calm
    }

    /// All blocks of the best chain that contain this request.
    pub fn inclusions(&self, request: &Request) -> Vec<Inclusion> {
        let state = self.state.lock();
        let mut found = Vec::new();
        for block in state.ancestors(state.best) {
            let of_request = block.extrinsics.iter().filter(|(id, _)| state.extrinsics[*id].request == *request);
            found.extend(of_request.map(|(id, has_succeeded)| Inclusion {
                block: block.number,
                extrinsic_hash: ExtrinsicHash(hash_of(*id)),
                has_succeeded: *has_succeeded,
            }));
        }
        found
    }

    /// Adds a line to the trace.
    pub fn note(&self, text: &str) {
        self.note_in(&mut self.state.lock(), text);
    }

    fn note_in(&self, state: &mut State, text: &str) {
        state.trace.push(format!("{:>7} ms {text}", self.start.elapsed().as_millis()));
    }

    /// Everything that happened.
    pub fn trace(&self) -> Vec<String> {
        self.state.lock().trace.clone()
    }
}

impl State {
    fn ancestors(&self, from: usize) -> impl Iterator<Item = &Block> {
        let mut next = Some(from);
        std::iter::from_fn(move || {
            let index = next?;
            let block = &self.blocks[index];
            next = (index != 0).then_some(block.parent);
            Some(block)
        })
    }

    /// The block with this number on the fork that ends with a block.
    fn ancestor(&self, mut of: usize, number: u64) -> usize {
        while self.blocks[of].number > number {
            of = self.blocks[of].parent;
        }
        of
    }

    fn calm_down(&mut self) {
        self.is_calm = true;
        self.unfinal_until = 0;
        for node in &mut self.nodes {
            node.stalled = None;
        }
    }

    fn next_block(&mut self) {
        if !self.is_calm {
            self.fail();
        }
        let number = self.blocks[self.best].number;
        for node in &mut self.nodes {
            node.stalled.take_if(|stalled| stalled.until <= number);
        }
        self.best = self.make_block(self.best);
        let number = self.blocks[self.best].number;
        if number >= self.unfinal_until {
            let target = number.saturating_sub(FINALITY_LAG).max(self.blocks[self.finalized].number);
            self.finalized = self.ancestor(self.best, target);
        }
        self.clean_pools();
        if self.rng.random_ratio(1, 5) {
            self.submit_foreign();
        }
    }

    fn fail(&mut self) {
        let (node, number) = (self.rng.random_range(0..NODES), self.blocks[self.best].number);
        let what = match self.rng.random_range(0..30) {
            0..3 => self.reorganise(),
            3 => {
                self.is_upgrading = true;
                "the runtime is upgraded".to_owned()
            }
            4..6 => {
                self.nodes[node].pool.clear();
                format!("node {node} drops its pool")
            }
            6 => {
                let pool = std::mem::take(&mut self.nodes[node].pool);
                self.nodes[node].banned.extend(pool.into_iter().map(|id| (id, number + BAN_BLOCKS)));
                format!("node {node} bans its pool")
            }
            7 if self.nodes.iter().all(|node| node.stalled.is_none()) => {
                let until = number + self.rng.random_range(2..12);
                self.nodes[node].stalled = Some(Stalled { best: self.best, finalized: self.finalized, until });
                format!("node {node} stalls until block {until}")
            }
            8 => {
                self.unfinal_until = number + self.rng.random_range(4..16);
                format!("no block is final until block {}", self.unfinal_until)
            }
            9..11 => {
                self.nodes[node].cuts += 1;
                format!("node {node} closes its connections")
            }
            _ => return,
        };
        self.trace.push(what);
    }

    /// Replaces blocks that are not final by a fork.
    fn reorganise(&mut self) -> String {
        let (best, finalized) = (self.blocks[self.best].number, self.blocks[self.finalized].number);
        let depth = self.rng.random_range(0..=best - finalized);
        self.best = self.ancestor(self.best, best - depth);
        // The fork was built earlier by other subtensor nodes, so its blocks can contain extrinsics that have since
        // been dropped or included.
        for id in 0..self.extrinsics.len() {
            for node in 0..NODES {
                let is_known = self.extrinsics[id].is_known && self.is_signature_valid(id, self.best);
                if is_known && self.rng.random_ratio(1, 2) && !self.has_rival(node, id) {
                    self.nodes[node].pool.insert(id);
                }
            }
        }
        for _ in 0..depth {
            self.best = self.make_block(self.best);
        }
        format!("a fork replaces {depth} blocks after block {}", best - depth)
    }

    /// Whether the next block accepts the signature: its runtime, and the blocks of its era.
    fn is_signature_valid(&self, id: usize, parent: usize) -> bool {
        let (extrinsic, block) = (&self.extrinsics[id], &self.blocks[parent]);
        let birth = self.blocks[extrinsic.birth].number;
        let is_in_era = birth <= block.number && block.number + 1 < extrinsic.death;
        is_in_era && extrinsic.runtime == block.runtime && self.ancestor(parent, birth) == extrinsic.birth
    }

    fn make_block(&mut self, parent: usize) -> usize {
        let Block { number, runtime, nonce, .. } = self.blocks[parent];
        let number = number + 1;
        let mut block = Block { number, parent, runtime, nonce, extrinsics: Vec::new() };
        let author = self.rng.random_range(0..NODES);
        let author = if self.nodes[author].stalled.is_some() { (author + 1) % NODES } else { author };
        let is_full = !self.is_calm && self.rng.random_ratio(1, 5);
        while !is_full
            && let Some(id) = self.nodes[author]
                .pool
                .iter()
                .copied()
                .find(|id| self.extrinsics[*id].nonce == block.nonce && self.is_signature_valid(*id, parent))
        {
            let has_succeeded = self.rng.random_ratio(9, 10);
            block.extrinsics.push((id, has_succeeded));
            block.nonce += 1;
            let extrinsic = &self.extrinsics[id];
            let signer = &extrinsic.signer;
            self.trace
                .push(format!("block {number} includes extrinsic {id} of {signer} with nonce {}", extrinsic.nonce));
        }
        block.runtime += u32::from(std::mem::take(&mut self.is_upgrading));
        self.blocks.push(block);
        self.blocks.len() - 1
    }

    /// Removes what the last blocks contain, and what became invalid.
    fn clean_pools(&mut self) {
        let (best, nonce) = (self.best, self.blocks[self.best].nonce);
        let Block { number, runtime, .. } = self.blocks[best];
        for i in 0..NODES {
            if self.nodes[i].stalled.is_some() {
                continue;
            }
            let included = self.blocks[best].extrinsics.iter().map(|(id, _)| *id).collect::<Vec<_>>();
            let pool = std::mem::take(&mut self.nodes[i].pool);
            let (kept, removed): (BTreeSet<_>, BTreeSet<_>) = pool
                .into_iter()
                .partition(|id| self.extrinsics[*id].nonce >= nonce && self.is_signature_valid(*id, best));
            let spoilt = removed.into_iter().filter(|id| self.extrinsics[*id].runtime != runtime);
            let banned: Vec<usize> = spoilt.chain(included).collect();
            let node = &mut self.nodes[i];
            node.pool = kept;
            node.banned.retain(|_, until| *until > number);
            node.banned.extend(banned.into_iter().map(|id| (id, number + BAN_BLOCKS)));
        }
    }

    fn has_rival(&self, node: usize, id: usize) -> bool {
        self.nodes[node].pool.iter().any(|other| self.extrinsics[*other].nonce == self.extrinsics[id].nonce)
    }

    /// The first nonce that neither the node's chain nor its pool has.
    fn pool_nonce(&self, node: usize) -> u64 {
        let taken: BTreeSet<u64> = self.nodes[node].pool.iter().map(|id| self.extrinsics[*id].nonce).collect();
        let mut nonce = self.blocks[self.best_of(node)].nonce;
        while taken.contains(&nonce) {
            nonce += 1;
        }
        nonce
    }

    /// Simulates a process on another subnet that submits like the SDKs: with a long era, and sometimes with a
    /// miscounted nonce.
    fn submit_foreign(&mut self) {
        let node = self.rng.random_range(0..NODES);
        let ahead = if !self.is_calm && self.rng.random_ratio(1, 4) { self.rng.random_range(1..4) } else { 0 };
        let nonce = self.pool_nonce(node) + ahead;
        self.extrinsics.push(Extrinsic {
            request: Request::Commitment { netuid: NetUid(0), fields: Vec::new(), timelocked: None },
            signer: "the foreign program".to_owned(),
            nonce,
            birth: self.finalized,
            death: self.blocks[self.finalized].number + FOREIGN_ERA_BLOCKS,
            runtime: self.blocks[self.best].runtime,
            is_known: false,
        });
        let answer = self.submit(node, self.extrinsics.len() - 1);
        self.trace.push(format!("the foreign program sends nonce {nonce} to node {node}: {answer:?}"));
    }

    /// The best block as a node knows it.
    fn best_of(&self, node: usize) -> usize {
        self.nodes[node].stalled.map_or(self.best, |stalled| stalled.best)
    }

    /// Offers an extrinsic to the pool of a node, which passes it on.
    fn submit(&mut self, node: usize, id: usize) -> Result<(), Refusal> {
        let refuse = |code, text: &str| Err(Refusal { code, text: text.to_owned() });
        let best = self.best_of(node);
        if self.nodes[node].banned.contains_key(&id) {
            return refuse(1012, "Transaction is temporarily banned");
        }
        if self.nodes[node].pool.contains(&id) {
            return refuse(1013, "Transaction Already Imported");
        }
        if !self.is_signature_valid(id, best) {
            return refuse(1010, "Invalid Transaction: Transaction has a bad signature");
        }
        if self.extrinsics[id].nonce < self.blocks[best].nonce {
            return refuse(1010, "Invalid Transaction: Transaction is outdated");
        }
        // Substrate's queue for future nonces neither checks for conflicts nor gossips its extrinsics.
        let place = self.extrinsics[id].nonce.cmp(&self.pool_nonce(node));
        if place.is_lt() {
            return refuse(1014, "Priority is too low: (1 vs 1)");
        }
        if !self.is_calm {
            match self.rng.random_range(0..40) {
                0 => return refuse(1016, "Immediately Dropped"),
                1 => return refuse(-32_029, "Too many requests"),
                _ => {}
            }
        }
        self.nodes[node].pool.insert(id);
        self.extrinsics[id].is_known = true;
        let peer = (node + 1) % NODES;
        let is_connected = self.nodes.iter().all(|node| node.stalled.is_none());
        let arrives = place.is_eq() && is_connected && (self.is_calm || self.rng.random_ratio(3, 4));
        if arrives && !self.has_rival(peer, id) && !self.nodes[peer].banned.contains_key(&id) {
            self.nodes[peer].pool.insert(id);
        }
        Ok(())
    }

    fn tips_of(&self, node: usize) -> Tips {
        let finalized = self.nodes[node].stalled.map_or(self.finalized, |stalled| stalled.finalized);
        Tips { best: self.head(self.best_of(node)), finalized: self.head(finalized) }
    }

    fn head(&self, index: usize) -> Head {
        Head { number: self.blocks[index].number, hash: hash_of(index) }
    }
}

/// Hashes contain the index of their block or extrinsic.
fn hash_of(index: usize) -> BlockHash {
    let mut hash = [0xab; 32];
    hash[..8].copy_from_slice(&index.to_le_bytes());
    BlockHash(hash)
}

fn index_of(hash: BlockHash) -> usize {
    let mut index = [0; 8];
    index.copy_from_slice(&hash.0[..8]);
    usize::from_le_bytes(index)
}

/// A participant of a simulation, with its own random numbers. No other participant acts in the same millisecond.
#[derive(Clone)]
pub struct Line {
    chain: SimulatedChain,
    number: u64,
    rng: Arc<Mutex<StdRng>>,
}

impl Line {
    /// A random number.
    pub fn random(&self, range: Range<u64>) -> u64 {
        self.rng.lock().random_range(range)
    }

    /// Waits for some milliseconds, and at most 32 more.
    pub async fn wait(&self, ms: u64) {
        let earliest = u64::try_from(self.chain.start.elapsed().as_millis()).unwrap_or(u64::MAX) + ms.max(1);
        let shift = (self.number + LINES - earliest % LINES) % LINES;
        sleep_until(self.chain.start + Duration::from_millis(earliest + shift)).await;
    }

    /// Simulates the latency of one message. Occasionally the message is lost, or the process pauses.
    ///
    /// # Errors
    /// The message is lost.
    pub async fn travel(&self) -> Result<(), ChainError> {
        let (ms, is_lost) = if self.chain.is_calm() {
            (self.random(1..50), false)
        } else {
            match self.random(0..1000) {
                0..5 => (CALL_DEADLINE_MS, true),
                5..30 => (self.random(500..CALL_DEADLINE_MS), false),
                30..32 => (self.random(10_000..80_000), false),
                _ => (self.random(1..150), false),
            }
        };
        self.wait(ms).await;
        let after = Duration::from_millis(CALL_DEADLINE_MS);
        if is_lost { Err(ChainError::Timeout { operation: "a message", after }) } else { Ok(()) }
    }
}

/// Connects a submitter to a [`SimulatedChain`].
#[derive(Clone)]
pub struct SimulatedClient {
    line: Line,
    /// Participant that delivers late messages.
    late: Line,
    signer: String,
    /// A planted fault: nodes report each nonce as used up, so that the submitter takes a new one too early.
    pub is_hasty: bool,
}

impl SimulatedClient {
    /// A client of a process. Both participants belong to this client alone.
    pub fn new([line, late]: [Line; 2], signer: String) -> Self {
        Self { line, late, signer, is_hasty: false }
    }

    /// For the configuration of a submitter.
    pub fn connector(self) -> Connector {
        Connector(Arc::new(move |endpoint| Box::pin(self.clone().connect(endpoint))))
    }

    async fn connect(self, endpoint: Endpoint) -> Result<Box<Link>, ChainError> {
        let node = usize::from(endpoint.url().ends_with('1'));
        self.line.travel().await?;
        let cuts = self.line.chain.state.lock().nodes[node].cuts;
        Ok(Box::new(SimulatedLink {
            client: self,
            endpoint,
            node,
            cuts,
            announced: Arc::default(),
            planned: Mutex::default(),
        }))
    }
}

struct SimulatedLink {
    client: SimulatedClient,
    endpoint: Endpoint,
    node: usize,
    /// Number of lost connections of the node when this one was made.
    cuts: u64,
    /// The newest blocks at the last announcement.
    announced: Arc<Mutex<Option<Tips>>>,
    /// The last planned request. Calls are encoded for real runtimes only.
    planned: Mutex<Option<Request>>,
}

impl SimulatedLink {
    /// A call to the node: a message, the work, and the response.
    async fn call<T>(&self, work: impl FnOnce(&mut State) -> T + Send) -> Result<T, ChainError>
    where
        T: Send,
    {
        self.client.line.travel().await?;
        let result = {
            let mut state = self.client.line.chain.state.lock();
            if state.nodes[self.node].cuts != self.cuts {
                return Err(ChainError::Disconnected { operation: "a message" });
            }
            work(&mut state)
        };
        self.client.line.travel().await?;
        Ok(result)
    }
}

#[async_trait]
impl ChainLink for SimulatedLink {
    fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn genesis_hash(&self) -> BlockHash {
        hash_of(0)
    }

    fn block_time(&self) -> Option<Duration> {
        Some(Duration::from_millis(BLOCK_MS))
    }

    async fn tips(&self) -> Result<Tips, ChainError> {
        self.call(|state| state.tips_of(self.node)).await
    }

    async fn announced_tips(&self) -> Result<Tips, ChainError> {
        let announced = *self.announced.lock();
        if let Some(announced) = announced { Ok(announced) } else { self.tips().await }
    }

    async fn wakeups(&self) -> Result<BoxStream<'static, Result<(), ChainError>>, ChainError> {
        let chain = self.client.line.chain.clone();
        let (heads, node, cuts) = (chain.heads.subscribe(), self.node, self.cuts);
        let start = (heads, chain, self.announced.clone());
        let wakeups = futures::stream::unfold(start, move |(mut heads, chain, announced)| async move {
            loop {
                heads.changed().await.ok()?;
                let (is_cut, is_stalled, tips) = {
                    let state = chain.state.lock();
                    (state.nodes[node].cuts != cuts, state.nodes[node].stalled.is_some(), state.tips_of(node))
                };
                if is_cut {
                    let lost = ChainError::Disconnected { operation: "new blocks" };
                    return Some((Err(lost), (heads, chain, announced)));
                }
                if !is_stalled {
                    *announced.lock() = Some(tips);
                    return Some((Ok(()), (heads, chain, announced)));
                }
            }
        });
        Ok(wakeups.boxed())
    }

    async fn nonce(&self, _account: &Hotkey, at: Head) -> Result<u64, ChainError> {
        self.call(|state| state.blocks[index_of(at.hash)].nonce + u64::from(self.client.is_hasty)).await
    }

    async fn pool_nonce(&self, _account: &Hotkey) -> Result<u64, ChainError> {
        self.call(|state| state.pool_nonce(self.node)).await
    }

    async fn second_signer(
        &self,
        at: Head,
        _: &Signatory,
        watched: Watched,
        own: &OwnActivity,
    ) -> Result<Findings, ChainError> {
        let search = |state: &mut State| {
            let mut foreign = Vec::new();
            for block in state.ancestors(index_of(at.hash)).take_while(|block| block.number > watched.checked) {
                for (id, _) in block.extrinsics.iter().filter(|(_, has_succeeded)| *has_succeeded) {
                    let Extrinsic { request, birth, .. } = &state.extrinsics[*id];
                    let is_watched = request.netuid() == watched.netuid && state.blocks[*birth].number >= watched.since;
                    let Some(part) = NeuronPart::of_request(request) else { continue };
                    if is_watched
                        && (part.is_weights() || !watched.for_successor)
                        && !own.extrinsics.contains(&ExtrinsicHash(hash_of(*id)))
                    {
                        foreign.push(ForeignExtrinsic { block: block.number, part });
                    }
                }
            }
            foreign
        };
        // The simulated subnets have one mechanism.
        Ok(Findings { foreign: self.call(search).await?, ..Findings::default() })
    }

    async fn plan(&self, _tips: Tips, _signatory: &Signatory, request: &Request, _: Beacon) -> Planned<Plan> {
        let is_too_fast = self.call(|state| !state.is_calm && state.rng.random_ratio(1, 40)).await?;
        if is_too_fast {
            let (name, text, class) = ("RateLimitExceeded", String::new(), FailureClass::WaitBlocks(1));
            let (call, name, limit) = (request.name(), name.to_owned(), None);
            return Ok(Err(SubmitError::Refused { call, name, text, limit, class }));
        }
        *self.planned.lock() = Some(request.clone());
        Ok(Ok(Plan::Submit(match request {
            Request::Weights(weights) => Call::set_weights(weights),
            Request::Axon(axon) => Call::serve_axon(axon),
            Request::Commitment { netuid, fields, .. } => Call::set_commitment(*netuid, fields),
            Request::Call { call, .. } => {
                Call::decoded(call.name, Vec::<(String, subxt::dynamic::Value)>::new().into())
            }
        })))
    }

    async fn pause(&self, _: Tips, _: &Request, _: &Hotkey, pause: Pause) -> Result<u64, ChainError> {
        Ok(pause.fallback())
    }

    async fn missing_grant(&self, _: Head, _: &Signatory, _: NetUid) -> Result<Option<String>, ChainError> {
        Ok(None)
    }

    async fn payer(&self, _: Head, signatory: &Signatory) -> Result<(Coldkey, Tao), ChainError> {
        Ok((signatory.payer(None), Tao::from_rao(1)))
    }

    async fn sign(&self, tips: Tips, _: &Call, _: &Signatory, nonce: u64, era: Era) -> Result<Signed, SignError> {
        let request = self.planned.lock().clone();
        let request = request.ok_or_else(|| SignError::NotOffered("no request was planned".to_owned()))?;
        let (birth, death, anchor) = (index_of(era.anchor.hash), era.death(), era.anchor);
        let signed = self.call(|state| {
            let (runtime, signer) = (state.blocks[index_of(tips.best.hash)].runtime, self.client.signer.clone());
            state.extrinsics.push(Extrinsic { request, signer, nonce, birth, death, runtime, is_known: false });
            state.extrinsics.len() - 1
        });
        let id = signed.await.map_err(SignError::Chain)?;
        let text =
            format!("{} signs extrinsic {id}: nonce {nonce}, blocks {} to {death}", self.client.signer, anchor.number);
        self.client.line.chain.note(&text);
        let hash = hash_of(id);
        Ok(Signed { bytes: hash.0.to_vec(), hash: ExtrinsicHash(hash), birth: anchor.number, death })
    }

    async fn submit(&self, bytes: &[u8]) -> Result<Result<(), Refusal>, ChainError> {
        let id = bytes.first_chunk().map_or(0, |hash: &[u8; 32]| index_of(BlockHash(*hash)));
        let (line, late, node) = (&self.client.line, self.client.late.clone(), self.node);
        if !line.chain.is_calm() && line.random(0..30) == 0 {
            // The client gives up, but the message arrives later.
            let delay = line.random(CALL_DEADLINE_MS..60_000);
            tokio::spawn(async move {
                late.wait(delay).await;
                let answer = late.chain.state.lock().submit(node, id);
                late.chain.note(&format!("extrinsic {id} arrives late: {answer:?}"));
            });
            line.wait(CALL_DEADLINE_MS).await;
            return Err(ChainError::Disconnected { operation: "the submission of an extrinsic" });
        }
        let answer = self.call(|state| state.submit(node, id)).await?;
        line.chain.note(&format!("{} sends extrinsic {id} to node {node}: {answer:?}", self.client.signer));
        Ok(answer)
    }

    async fn find(
        &self,
        wanted: &BTreeSet<ExtrinsicHash>,
        tip: Head,
        first: u64,
        last: u64,
    ) -> Result<Option<Found>, ChainError> {
        self.call(|state| {
            let mut index = index_of(tip.hash);
            while state.blocks[index].number >= first && index != 0 {
                let block = &state.blocks[index];
                let hashes = block.extrinsics.iter().map(|(id, _)| ExtrinsicHash(hash_of(*id)));
                let found = hashes.enumerate().find(|(_, hash)| block.number <= last && wanted.contains(hash));
                if let Some((position, hash)) = found {
                    return Some(Found { block: state.head(index), index: position, hash });
                }
                index = block.parent;
            }
            None
        })
        .await
    }

    async fn outcome(&self, found: Found) -> Result<(Vec<ChainEvent>, CallResult), ChainError> {
        let has_succeeded =
            self.call(|state| state.blocks[index_of(found.block.hash)].extrinsics[found.index].1).await?;
        let failed = || {
            let [pallet, name, docs] = ["Commitments", "SpaceLimitExceeded", ""].map(str::to_owned);
            CallResult::Failed { pallet, name, docs }
        };
        Ok((Vec::new(), if has_succeeded { CallResult::Success } else { failed() }))
    }
}
