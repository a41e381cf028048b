//! An in-memory record of the chain's recent blocks.

use std::collections::VecDeque;
use std::sync::Arc;

use sidecar_util::BlockHash;

use crate::header::Header;

/// Maximum number of headers in memory. By default, subtensor nodes keep the state of the same number of blocks.
const BLOCKS_MAX: usize = 256;

/// Maximum total size of the headers in memory, excluding the newest. A header lists all EVM transactions in its block,
/// so it can exceed 200 KiB.
const BYTES_MAX: usize = 8 << 20;

#[derive(Debug)]
pub(crate) struct Block {
    pub(crate) header: Header,
    /// Identifies the runtime by the first known block that uses it. Blocks with the same value have the same metadata.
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
    /// Blocks from all forks, most recently received first. Parents are received before their children.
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

    /// Records a new best or finalised head. The finalised head never moves backwards, and the best head is never older
    /// than the finalised head.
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

    /// Returns the hash of the block with this number on the best chain, if it is in memory.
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

    /// Returns the [`Block::runtime`] of a block. An unknown block is treated as having a runtime of its own.
    pub(crate) fn runtime_of(&self, hash: BlockHash) -> BlockHash {
        // Clients decode a block with its parent's runtime, and that parent may be older than every block in memory.
        let child = || self.recent.iter().find(|block| block.header.parent == hash && !block.header.upgrades);
        self.get(hash).or_else(child).map_or(hash, |block| block.runtime)
    }
}
