//! The block author: one thread that produces blocks, and executes commands between them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use frame_support::traits::Get;
use sp_consensus_aura::Slot;
use sp_core::sr25519;
use sp_runtime::DigestItem;
use sp_runtime::traits::{BlakeTwo256, Hash as _};
use sp_runtime::transaction_validity::ValidTransaction;
use sp_state_machine::StorageCollection;

use super::chain::{BlockData, Chain, Included, Retracted};
use super::command::{BlockRef, Command, CommandError, MAX_BLOCKS, MAX_SNAPSHOTS, ReorgDone, SnapshotRef, UpgradeDone};
use super::executor::{Authorship, Built, build_block, decode_extrinsic, inspect};
use super::pool::{Entry, Pool, Queue, TxStatus, Watched, Watcher, notify_all};
use super::pools::{NodeRole, Pools};
use super::state::{TipTrie, apply_changes};
use super::state_map::StateMap;
use super::store::Store;
use super::{BlockTime, ChainEvent, Node, RUNTIME_STACK_BYTES, validate};
use crate::pallets::subtensor::TimelockedWeightCommits;
use crate::runtime::{Hash, Header, ManyBlocksPerSlot, MinimumPeriod, Runtime, SlotDuration};
use crate::upgrade::{SpecVersion, next_spec_version};

/// Reasons to wake the author.
#[derive(Default)]
pub(super) struct Wake {
    /// The pool has new extrinsics, or a fault that stopped blocks was disabled.
    pub(super) extrinsics: bool,
    /// Commands to execute before the next block.
    pub(super) commands: VecDeque<Command>,
    /// The node shuts down.
    stop: bool,
}

/// Next task of the author.
enum Task {
    Block,
    Command(Command),
    Stop,
}

/// Handle of the authoring thread.
pub struct AuthorHandle {
    node: Arc<Node>,
    thread: Option<JoinHandle<()>>,
}

impl AuthorHandle {
    /// Stops the author after its current block. With a state directory, all final blocks are on disk then.
    pub fn stop(mut self) {
        self.join();
    }

    /// Whether the thread has ended. It ends without a call of `stop` only if block production fails.
    pub fn is_finished(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }

    fn join(&mut self) {
        self.node.wake_flag.lock().stop = true;
        self.node.wake.notify_all();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the block author panicked");
        }
    }
}

impl Drop for AuthorHandle {
    fn drop(&mut self) {
        self.join();
    }
}

/// Starts the author.
pub(super) fn start(node: Arc<Node>, key: sr25519::Pair, trie: TipTrie, store: Option<Arc<Store>>) -> AuthorHandle {
    let author = Author {
        node: Arc::clone(&node),
        key,
        trie,
        store,
        unsaved: VecDeque::new(),
        snapshots: Vec::new(),
        next_snapshot: 1,
    };
    let builder = std::thread::Builder::new().name("author".into()).stack_size(RUNTIME_STACK_BYTES);
    let thread = builder.spawn(move || author.run());
    AuthorHandle {
        node,
        thread: thread.inspect_err(|error| tracing::error!(%error, "cannot start the block author")).ok(),
    }
}

/// A snapshot of the chain.
struct Snapshot {
    id: u32,
    block: Arc<BlockData>,
    state: StateMap,
    /// Blocks that were not final at the time of the snapshot. A reorg may have replaced them since.
    fork: Vec<Arc<BlockData>>,
}

struct Author {
    node: Arc<Node>,
    key: sr25519::Pair,
    trie: TipTrie,
    store: Option<Arc<Store>>,
    /// State changes of blocks that are not final yet, oldest first.
    unsaved: VecDeque<(Arc<BlockData>, StorageCollection)>,
    /// Oldest first.
    snapshots: Vec<Snapshot>,
    next_snapshot: u32,
}

/// Differences from an ordinary block.
#[derive(Debug, Clone, Copy, Default)]
struct BlockOptions {
    /// The block upgrades the runtime.
    upgrade: bool,
    /// The block replaces another one, so its timestamp is in the past.
    fork: bool,
}

impl Author {
    fn run(mut self) {
        let mut next = self.next_deadline(Instant::now());
        loop {
            let done = match self.wait(next) {
                Task::Stop => return,
                Task::Command(command) => self.execute(command),
                Task::Block => {
                    let done = self.make_block();
                    next = self.next_deadline(next);
                    done
                }
            };
            if let Err(error) = done {
                tracing::error!(%error, "block production failed");
                // Drops the reply channels, so that callers get an error.
                self.node.wake_flag.lock().commands.clear();
                return;
            }
        }
    }

    /// Time at which the next block is due. After a pause of the process, the author makes one block and does not catch
    /// up.
    fn next_deadline(&self, last: Instant) -> Instant {
        match self.node.config.block_time {
            BlockTime::Instant => last,
            BlockTime::Every(period) => (last + period).max(Instant::now()),
        }
    }

    /// Waits for the next task.
    fn wait(&self, next: Instant) -> Task {
        let mut wake = self.node.wake_flag.lock();
        loop {
            if wake.stop {
                return Task::Stop;
            }
            if let Some(command) = wake.commands.pop_front() {
                return Task::Command(command);
            }
            match self.node.config.block_time {
                BlockTime::Instant => {
                    if std::mem::take(&mut wake.extrinsics) {
                        return Task::Block;
                    }
                    self.node.wake.wait(&mut wake);
                }
                BlockTime::Every(_) => {
                    if Instant::now() >= next {
                        return Task::Block;
                    }
                    self.node.wake.wait_until(&mut wake, next);
                }
            }
        }
    }

    fn best_number(&self) -> u32 {
        self.node.chain.read().best().header.number
    }

    fn make_block(&mut self) -> Result<(), MakeBlockError> {
        let instant = self.node.config.block_time == BlockTime::Instant;
        loop {
            let best = self.best_number();
            let pools = self.node.pools.lock();
            let awaits_gossip = pools.awaits_gossip();
            let has_work = awaits_gossip || pools[NodeRole::Author].ready_len() > 0;
            drop(pools);
            if self.node.faults.stalls_after(best) || (instant && !has_work) {
                return Ok(());
            }
            let upgrade = self.node.faults.upgrades_in(best + 1);
            let included = self.make_one_block(upgrade)?;
            if let Some(blocks) = self.node.faults.reorg_after(best + 1)
                && let Err(error) = self.reorg(blocks)?
            {
                tracing::warn!(%error, "the injected reorg failed");
            }
            // In instant mode, one call includes all extrinsics of the pools. A block without progress ends the loop.
            if !instant || (included == 0 && !awaits_gossip) {
                return Ok(());
            }
        }
    }

    /// Executes a command. The caller may have stopped waiting for the result.
    fn execute(&mut self, command: Command) -> Result<(), MakeBlockError> {
        match command {
            Command::Reorg(blocks, reply) => {
                let _ = reply.send(self.reorg(blocks)?);
            }
            Command::Upgrade(reply) => {
                let _ = reply.send(self.upgrade()?);
            }
            Command::Blocks(blocks, reply) => {
                if !(1..=MAX_BLOCKS).contains(&blocks) {
                    let _ = reply.send(Err(CommandError::Blocks { blocks }));
                    return Ok(());
                }
                for _ in 0..blocks {
                    // Thousands of blocks take a while, and a shutdown must not wait for them.
                    if self.node.wake_flag.lock().stop {
                        break;
                    }
                    self.make_one_block(false)?;
                }
                let _ = reply.send(Ok(BlockRef::from(&*self.node.best())));
            }
            Command::Snapshot(reply) => {
                let _ = reply.send(self.snapshot());
            }
            Command::Snapshots(reply) => {
                let _ = reply.send(Ok(self.snapshots.iter().map(Snapshot::reference).collect()));
            }
            Command::Revert(id, reply) => {
                let _ = reply.send(self.revert(id)?);
            }
        }
        Ok(())
    }

    fn make_one_block(&mut self, upgrade: bool) -> Result<usize, MakeBlockError> {
        let started = Instant::now();
        let (parent, state) = {
            let chain = self.node.chain.read();
            (chain.best(), chain.best_state())
        };
        let upgrade = upgrade && can_upgrade(&state)?;
        let authorship = self.authorship(&state, BlockOptions { upgrade, fork: false })?;
        let (built, queue) = loop {
            let queue = self.node.pools.lock()[NodeRole::Author].queue();
            match self.build(&parent.header, &state, &authorship, queue) {
                Ok(built) => break built,
                Err(Failed { culprit: Some(culprit), .. }) => {
                    self.node.pools.lock()[NodeRole::Author].ban(culprit, parent.header.number);
                }
                Err(Failed { error, .. }) => return Err(error),
            }
        };
        let included = queue.included.len();
        let (block, watched) = {
            // Both locks are held, because an extrinsic that was validated before this block must not enter the pool
            // after it.
            let node = Arc::clone(&self.node);
            let mut pools = node.pools.lock();
            let mut chain = node.chain.write();
            self.append(&mut pools, &mut chain, built, &queue)
        };
        let took = started.elapsed();
        self.node.metrics.block_made(took, included);
        // Clients read a block as soon as they are notified, so the block must be in the chain first.
        notify_all(&watched, TxStatus::InBlock(block.hash));
        self.announce(ChainEvent::Best(Arc::clone(&block)));
        log_block(&block, included, took);
        self.finalize_behind(block.header.number)?;
        Ok(included)
    }

    /// Time and author of the block after a state.
    fn authorship(&self, state: &StateMap, options: BlockOptions) -> Result<Authorship, MakeBlockError> {
        let (timestamp_ms, slot) = inspect(state, || next_time(options.fork)).map_err(|error| failed(&error))?;
        let beacon_delay_ms = self.node.faults.beacon_delay_ms();
        Ok(Authorship {
            timestamp_ms,
            now_ms: now_ms(),
            slot,
            author: self.key.clone(),
            upgrade: options.upgrade,
            beacon_delay_ms,
            evm_transactions: self.node.faults.evm_transactions(),
        })
    }

    /// Builds a block. If an extrinsic makes the runtime panic, the caller bans the extrinsic and tries again.
    fn build(
        &self,
        parent: &Header,
        state: &StateMap,
        authorship: &Authorship,
        mut queue: Queue,
    ) -> Result<(Built, Queue), Failed> {
        match build_block(parent, state, &self.trie, authorship, &mut queue) {
            Ok(built) => Ok((built, queue)),
            Err(error) => {
                let culprit = queue.culprit();
                if let Some(culprit) = culprit {
                    tracing::warn!(%error, extrinsic = ?culprit, "extrinsic removed: the runtime panicked");
                }
                Err(Failed { culprit, error: failed(&error) })
            }
        }
    }

    /// Adds a block at the tip. Returns its watched extrinsics, whose watchers are notified after the locks are
    /// released.
    fn append(
        &mut self,
        pools: &mut Pools,
        chain: &mut Chain,
        built: Built,
        queue: &Queue,
    ) -> (Arc<BlockData>, Vec<Watched>) {
        let Built { header, body, changes } = built;
        self.trie.apply(changes.transaction_storage_root, changes.transaction);
        let state = apply_changes(&chain.best_state(), changes.main_storage_changes.iter().cloned());
        let block = Arc::new(BlockData { hash: header.hash(), header, body });
        let number = block.header.number;
        let watched = pools.after_block(number, queue, &|extrinsic| validate(&state, &block, extrinsic));
        chain.push(Arc::clone(&block), state, watched.clone());
        if let Some(keep) = self.node.faults.kept_states(number) {
            chain.discard(keep);
        }
        if self.store.is_some() {
            self.unsaved.push_back((Arc::clone(&block), changes.main_storage_changes));
        }
        (block, watched)
    }

    /// Replaces the newest blocks with a fork that is one block longer. Readers see either the old or the new chain.
    fn reorg(&mut self, blocks: u32) -> Result<Result<ReorgDone, CommandError>, MakeBlockError> {
        let node = Arc::clone(&self.node);
        let mut pools = node.pools.lock();
        let mut chain = node.chain.write();
        let (ancestor, state) = match fork_point(&chain, blocks) {
            Ok(point) => point,
            Err(error) => return Ok(Err(error)),
        };
        let number = ancestor.header.number;
        let Retracted { blocks: old, watchers } = chain.retract_to(Arc::clone(&ancestor), state.clone());
        self.trie = TipTrie::of(&state);
        while self.unsaved.back().is_some_and(|(block, _)| block.header.number > number) {
            self.unsaved.pop_back();
        }
        put_back(&mut pools[NodeRole::Author], &state, &ancestor, &old, watchers);

        let mut upgrade = old.iter().any(|block| block.header.digest.logs.contains(&UPGRADED));
        let mut fork = Vec::new();
        for _ in 0..=blocks {
            let (parent, state) = (chain.best(), chain.best_state());
            let options = BlockOptions { upgrade: std::mem::take(&mut upgrade), fork: true };
            let authorship = self.authorship(&state, options)?;
            let (built, queue) = loop {
                match self.build(&parent.header, &state, &authorship, pools[NodeRole::Author].queue()) {
                    Ok(built) => break built,
                    Err(Failed { culprit: Some(culprit), .. }) => {
                        pools[NodeRole::Author].ban(culprit, parent.header.number);
                    }
                    Err(Failed { error, .. }) => return Err(error),
                }
            };
            fork.push(self.append(&mut pools, &mut chain, built, &queue));
        }
        let best = chain.best();
        drop((pools, chain));

        for (block, watched) in fork {
            notify_all(&watched, TxStatus::InBlock(block.hash));
            let is_best = block.hash == best.hash;
            self.announce(if is_best { ChainEvent::Best(block) } else { ChainEvent::Imported(block) });
        }
        let done = ReorgDone {
            common: BlockRef::from(&*ancestor),
            retracted: old.iter().map(|block| BlockRef::from(&**block)).collect(),
            best: BlockRef::from(&*best),
        };
        tracing::info!(retracted = blocks, number = best.header.number, hash = ?best.hash, "reorg");
        self.finalize_behind(best.header.number)?;
        Ok(Ok(done))
    }

    fn upgrade(&mut self) -> Result<Result<UpgradeDone, CommandError>, MakeBlockError> {
        let state = self.node.chain.read().best_state();
        if !can_upgrade(&state)? {
            return Ok(Err(CommandError::TooManyUpgrades));
        }
        self.make_one_block(true)?;
        let (best, state) = {
            let chain = self.node.chain.read();
            (chain.best(), chain.best_state())
        };
        let version = inspect(&state, SpecVersion::get).map_err(|error| failed(&error))?;
        tracing::info!(number = best.header.number, spec_version = version.spec_version, "runtime upgraded");
        Ok(Ok(UpgradeDone { block: BlockRef::from(&*best), spec_version: version.spec_version }))
    }

    fn snapshot(&mut self) -> Result<SnapshotRef, CommandError> {
        if self.snapshots.len() >= MAX_SNAPSHOTS {
            return Err(CommandError::TooManySnapshots);
        }
        let chain = self.node.chain.read();
        let snapshot =
            Snapshot { id: self.next_snapshot, block: chain.best(), state: chain.best_state(), fork: chain.unfinal() };
        drop(chain);
        self.next_snapshot += 1;
        let reference = snapshot.reference();
        self.snapshots.push(snapshot);
        Ok(reference)
    }

    fn revert(&mut self, id: u32) -> Result<Result<SnapshotRef, CommandError>, MakeBlockError> {
        let Some(position) = self.snapshots.iter().position(|snapshot| snapshot.id == id) else {
            return Ok(Err(CommandError::UnknownSnapshot { id }));
        };
        // Later snapshots may contain blocks that the revert removes.
        self.snapshots.truncate(position + 1);
        let Snapshot { block, state, fork, .. } = &self.snapshots[position];
        let (block, state) = (Arc::clone(block), state.clone());
        if let Some(store) = &self.store {
            store.rewind(fork, &block, &state).map_err(|error| failed(&error))?;
        }
        self.unsaved.clear();
        self.trie = TipTrie::of(&state);
        let retracted = {
            let mut pools = self.node.pools.lock();
            let mut chain = self.node.chain.write();
            pools.clear();
            chain.restore(fork, Arc::clone(&block), state)
        };
        for (included_in, watched) in &retracted.watchers {
            if fork.iter().any(|block| block.hash == *included_in) {
                notify_all(watched, TxStatus::Finalized(*included_in));
            } else {
                notify_all(watched, TxStatus::Retracted(*included_in));
                notify_all(watched, TxStatus::Dropped);
            }
        }
        tracing::info!(snapshot = id, number = block.header.number, hash = ?block.hash, "reverted to a snapshot");
        let reference = self.snapshots[position].reference();
        self.announce(ChainEvent::Best(Arc::clone(&block)));
        self.announce(ChainEvent::Finalized(block));
        Ok(Ok(reference))
    }

    /// Finalises the blocks that are at least `finality_lag` behind the best block.
    fn finalize_behind(&mut self, best: u32) -> Result<(), MakeBlockError> {
        let number = best.saturating_sub(self.node.config.finality_lag);
        let limit = self.node.faults.finality_limit().unwrap_or(u32::MAX);
        self.finalize(number.min(limit))
    }

    /// Finalises a block: first on disk, then for clients.
    fn finalize(&mut self, number: u32) -> Result<(), MakeBlockError> {
        while self.unsaved.front().is_some_and(|(block, _)| block.header.number <= number)
            && let (Some(store), Some((block, changes))) = (&self.store, self.unsaved.pop_front())
        {
            store.save(&block, &changes).map_err(|error| failed(&error))?;
        }
        let finalized = self.node.chain.write().finalize(number);
        if let Some((block, waiting)) = finalized {
            for (included_in, watched) in waiting {
                notify_all(&watched, TxStatus::Finalized(included_in));
            }
            self.announce(ChainEvent::Finalized(block));
        }
        Ok(())
    }

    fn announce(&self, event: ChainEvent) {
        // Fails without subscribers, which is fine.
        let _ = self.node.events.send(event);
    }
}

impl Snapshot {
    fn reference(&self) -> SnapshotRef {
        SnapshotRef { id: self.id, block: BlockRef::from(&*self.block) }
    }
}

impl From<&BlockData> for BlockRef {
    fn from(block: &BlockData) -> Self {
        Self { number: block.header.number, hash: block.hash }
    }
}

/// Digest item of a block that upgrades the runtime.
const UPGRADED: DigestItem = DigestItem::RuntimeEnvironmentUpdated;

/// The parent of the newest `blocks` blocks, and the state after it.
fn fork_point(chain: &Chain, blocks: u32) -> Result<(Arc<BlockData>, StateMap), CommandError> {
    let best = chain.best().header.number;
    let unfinal = best - chain.finalized().header.number;
    if blocks == 0 || blocks > unfinal {
        return Err(CommandError::TooDeep { blocks, unfinal });
    }
    let number = best - blocks;
    let point = chain.hash_of(number).and_then(|hash| Some((chain.block(hash)?, chain.state(Some(hash)).ok()?)));
    point.ok_or(CommandError::NoState { number })
}

/// Puts the extrinsics of retracted blocks back into the pool, ahead of the waiting ones.
fn put_back(pool: &mut Pool, state: &StateMap, best: &BlockData, retracted: &[Arc<BlockData>], watchers: Included) {
    let mut watching: HashMap<Hash, Vec<Watcher>> = HashMap::new();
    for (block, watched) in watchers {
        notify_all(&watched, TxStatus::Retracted(block));
        for Watched { extrinsic, watchers } in watched {
            watching.entry(extrinsic).or_default().extend(watchers);
        }
    }
    // The first extrinsic is the timestamp, which belongs to its block.
    let extrinsics = retracted.iter().flat_map(|block| block.body.iter().skip(1));
    let entry = |bytes: &Vec<u8>| {
        let hash = BlakeTwo256::hash(bytes);
        Some(Entry {
            hash,
            extrinsic: decode_extrinsic(bytes).ok()?,
            bytes: bytes.clone(),
            validity: ValidTransaction::default(),
            watchers: watching.remove(&hash).unwrap_or_default(),
            unsent_since: None,
        })
    };
    let entries = extrinsics.filter_map(entry).collect();
    pool.revalidate(entries, best.header.number, &|extrinsic| validate(state, best, extrinsic));
}

/// Whether there is a newer runtime than that of a state.
fn can_upgrade(state: &StateMap) -> Result<bool, MakeBlockError> {
    inspect(state, || next_spec_version().is_some()).map_err(|error| failed(&error))
}

/// Block production cannot continue.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct MakeBlockError(String);

fn failed(error: &dyn std::error::Error) -> MakeBlockError {
    MakeBlockError(error.to_string())
}

/// A block could not be built.
struct Failed {
    /// The extrinsic during which the runtime panicked, if there is one.
    culprit: Option<Hash>,
    error: MakeBlockError,
}

/// Time and slot of the next block, from the state of its parent: the current time, but not too close to the parent. A
/// block of a fork gets the earliest possible time, because it replaces an older block.
pub(super) fn next_time(fork: bool) -> (u64, Slot) {
    let slot_duration = SlotDuration::get();
    let last_slot = u64::from(pallet_aura::CurrentSlot::<Runtime>::get());
    let last_time = pallet_timestamp::Now::<Runtime>::get();
    // A client chooses the round that reveals its commit as if each block took one slot. Instant blocks must keep to that.
    let awaits_round = TimelockedWeightCommits::<Runtime>::iter_keys().next().is_some();
    let next_slot = if ManyBlocksPerSlot::get() && !awaits_round { 0 } else { (last_slot + 1) * slot_duration };
    let earliest = next_slot.max(last_time + MinimumPeriod::get());
    let timestamp = if fork { earliest } else { now_ms().max(earliest) };
    (timestamp, Slot::from(timestamp / slot_duration))
}

/// The real time in milliseconds since 1970.
fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}

/// Logs a block. Empty blocks are logged at debug level.
fn log_block(block: &BlockData, extrinsics: usize, took: Duration) {
    let number = block.header.number;
    let hash = format!("{:?}", block.hash);
    let took_ms = took.as_secs_f64() * 1e3;
    if extrinsics > 0 {
        tracing::info!(number, hash, extrinsics, took_ms, "block");
    } else {
        tracing::debug!(number, hash, extrinsics, took_ms, "block");
    }
}
