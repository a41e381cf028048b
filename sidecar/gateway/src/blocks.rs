//! The recent blocks of the chain, in memory.

use std::collections::VecDeque;
use std::sync::Arc;

use sidecar_util::BlockHash;

use crate::header::Header;

/// Number of headers in memory. Nodes keep the state of as many blocks by default.
const BLOCKS_MAX: usize = 256;

/// Size of the headers in memory, apart from the newest one. A header lists all EVM transactions of its block, so it can
/// have more than 200 KiB.
const BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) header: Header,
    /// The first known block with the same runtime. Blocks with equal values here have equal metadata.
    pub(crate) runtime: BlockHash,
}

#[derive(Debug, Clone)]
pub(crate) struct Heads {
    pub(crate) genesis: BlockHash,
    pub(crate) best: Arc<Block>,
    pub(crate) finalized: Arc<Block>,
}

#[derive(Debug, Default)]
pub(crate) struct Blocks {
    /// Blocks of all forks. The last one that arrived is first, and parents arrive before their children.
    recent: VecDeque<Arc<Block>>,
    /// `None` before the first connection.
    pub(crate) heads: Option<Heads>,
}

impl Blocks {
    pub(crate) fn get(&self, hash: BlockHash) -> Option<&Arc<Block>> {
        self.recent.iter().find(|block| block.header.hash == hash)
    }

    pub(crate) fn insert(&mut self, header: Header) -> Arc<Block> {
        if let Some(known) = self.get(header.hash) {
            return known.clone();
        }
        let inherited = self.get(header.parent).filter(|_| !header.upgrades).map(|parent| parent.runtime);
        let block = Arc::new(Block { runtime: inherited.unwrap_or(header.hash), header });
        let mut bytes = 0;
        self.recent.truncate(BLOCKS_MAX - 1);
        self.recent.retain(|older| {
            bytes += older.header.json.get().len();
            bytes <= BYTES_MAX
        });
        self.recent.push_front(block.clone());
        block
    }

    /// Moves the heads. Finality never goes back, and the best block is never older than the final one.
    pub(crate) fn advance(&mut self, header: Header, is_final: bool) {
        let block = self.insert(header);
        let number = block.header.number;
        let Some(heads) = self.heads.as_mut().filter(|heads| number >= heads.finalized.header.number) else { return };
        if is_final {
            heads.finalized = block.clone();
        }
        if !is_final || number >= heads.best.header.number {
            heads.best = block;
        }
    }

    /// Hash of the block with this number on the best chain, if memory has it.
    pub(crate) fn hash_of(&self, number: u32) -> Option<BlockHash> {
        let heads = self.heads.as_ref()?;
        if number == 0 {
            return Some(heads.genesis);
        }
        let mut ancestor = (heads.best.header.number, heads.best.header.hash);
        for block in &self.recent {
            if ancestor.0 > number && block.header.hash == ancestor.1 {
                ancestor = (ancestor.0 - 1, block.header.parent);
            }
        }
        (ancestor.0 == number).then_some(ancestor.1)
    }

    /// See [`Block::runtime`]. An unknown block stands for its own runtime.
    pub(crate) fn runtime_of(&self, hash: BlockHash) -> BlockHash {
        // Clients decode a block with the runtime of its parent, which can be older than all blocks in memory.
        let child = || self.recent.iter().find(|block| block.header.parent == hash && !block.header.upgrades);
        self.get(hash).or_else(child).map_or(hash, |block| block.runtime)
    }
}
