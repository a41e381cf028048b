//! The transaction pools of the block author and a peer, and the gossip between them.
//!
//! On mainnet, a client sends an extrinsic to one subtensor node, and a different node produces the block. An accepted
//! extrinsic can therefore lose its nonce to an extrinsic that the first node has never seen. The peer reproduces this:
//! it has the same blocks, but its own pool. The gossip delay is counted in blocks, so that a race has the same winner
//! in every run.

use std::ops::{Index, IndexMut};

use super::pool::{Pool, Queue, Validate, Watched};

/// The node to which a client is connected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum NodeRole {
    /// The node that makes the blocks.
    #[default]
    Author,
    /// A node whose extrinsics reach a block only through gossip.
    Peer,
}

/// The pools of both nodes.
pub(super) struct Pools {
    author: Pool,
    peer: Pool,
    /// Number of blocks after which a ready extrinsic reaches the other pool. `None` if there is no peer.
    gossip_blocks: Option<u32>,
}

impl Pools {
    pub(super) fn new(gossip_blocks: Option<u32>) -> Self {
        Self { author: Pool::default(), peer: Pool::default(), gossip_blocks }
    }

    /// Updates both pools for a new block, and gossips. Returns the watched extrinsics of the block.
    pub(super) fn after_block(&mut self, number: u32, queue: &Queue, validate: Validate<'_>) -> Vec<Watched> {
        for hash in &queue.invalid {
            self.author.ban(*hash, number);
        }
        let mut watched = self.author.after_block(number, &queue.included, validate);
        let Some(delay) = self.gossip_blocks else { return watched };
        watched.extend(self.peer.after_block(number, &queue.included, validate));

        if let Some(since) = number.checked_sub(delay) {
            let (to_peer, to_author) = (self.author.take_unsent(since), self.peer.take_unsent(since));
            for (pool, entries) in [(&mut self.peer, to_peer), (&mut self.author, to_author)] {
                for entry in entries {
                    // The sender never learns of a rejection.
                    let _ = pool.insert(entry, number);
                }
            }
        }
        watched
    }

    /// Whether further blocks will bring an extrinsic to the author.
    pub(super) fn awaits_gossip(&self) -> bool {
        self.peer.has_unsent()
    }

    /// Drops all extrinsics and bans.
    pub(super) fn clear(&mut self) {
        self.author.clear();
        self.peer.clear();
    }
}

impl Index<NodeRole> for Pools {
    type Output = Pool;

    fn index(&self, role: NodeRole) -> &Pool {
        match role {
            NodeRole::Author => &self.author,
            NodeRole::Peer => &self.peer,
        }
    }
}

impl IndexMut<NodeRole> for Pools {
    fn index_mut(&mut self, role: NodeRole) -> &mut Pool {
        match role {
            NodeRole::Author => &mut self.author,
            NodeRole::Peer => &mut self.peer,
        }
    }
}
