//! Weighted Raft: the validators of a subnet replicate one log, and their election weights decide who leads.
//!
//! Election weights decide which members vote, when a voter campaigns, and who succeeds a leader. They never change the
//! quorum size, the comparison of logs or the length of leases, so openraft alone guarantees safety. This crate only
//! delays campaigns, drops messages and changes the membership through joint consensus. An asynchronous network could
//! cause the same effects.
//!
//! Liveness does not depend on election weights either. A voter without a weight campaigns last, and an independent
//! watchdog enables openraft's own elections if no voter campaigns in time.
//!
//! In this crate, a "node" is a Raft node: a member with one particular disk. A member whose disk is wiped, or is
//! replaced by an older copy, returns with a new node id.
//!
//! [`ConsensusManager`] in `node` is the handle to a member. Each module imports only those after it in this list:
//! - `membership` forms the group, and `client` serves the store's clients.
//! - `election` decides who campaigns first.
//! - `rpc` carries messages, through a [`PeerTransport`].
//! - `storage` writes the log and the snapshot to disk.
//! - `state` holds the [`Replica`] in memory.
//! - `types` defines the shared types.
//!
//! No other crate in the workspace uses openraft, and no public signature contains its types.

mod client;
mod election;
mod membership;
mod node;
mod rpc;
mod state;
mod storage;
mod types;

pub mod fake;

pub use client::writer::{Group, Writer};
pub use membership::leader::StakeObservation;
pub use node::{ConsensusManager, GroupMember};
pub use rpc::external::{ExternalReply, ExternalRequest};
pub use rpc::transport::{PeerTransport, TransportError};
pub use rpc::wire::{FRAME_BYTES_MAX, Lane, PeerReply, PeerRequest, WireError};
pub use state::replica::{Replica, StateFile};
pub use state::watchers::{Hold, Watcher, Watchers};
pub use storage::space::free_space;
pub use types::config::ConsensusConfig;
pub use types::error::{ConsensusError, RequestError};
