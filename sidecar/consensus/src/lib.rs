//! Weighted Raft: the validators of a subnet replicate one log, and their election weights decide who leads.
//!
//! Election weights decide which members vote, when a voter campaigns, and who succeeds a leader. They never change the
//! quorum size, the comparison of logs or the length of leases, so openraft alone guarantees safety. This crate only
//! delays campaigns, drops messages and changes the membership through joint consensus. An asynchronous network could
//! cause the same effects.
//!
//! Liveness does not depend on election weights either. A voter without a weight campaigns last, and an independent
//! watchdog turns on openraft's own elections if no voter campaigns in time.
//!
//! Reading order:
//! - [`Consensus`] is the handle to a member.
//! - `folder`, `disk`, `log`, `segment`, `log_store`, `state_machine`, `snapshot` and `purge` store the log and the state. [`Replica`]
//!   is the state in memory. `format` has the encoding of Raft's types.
//! - `clients`, `writer`, `proposals` and `leases` serve the clients of the store. `outside` has the messages of those that are no
//!   members. `space` refuses new data before a volume is full.
//! - `wire`, [`PeerTransport`] and `network` carry messages. `guard` checks incoming messages.
//! - `bootstrap`, `membership` and `leader` form the group. `heartbeat` sends the heartbeats of the leader.
//! - `ranking`, `campaign` and `fallback` run elections. `explain` shows the ranking to people.
//!
//! No other crate of the workspace uses openraft, and no public signature contains its types.

mod client;
mod election;
mod membership;
mod node;
mod rpc;
mod state;
mod storage;
mod types;

pub mod fake;

pub use client::requests::RequestError;
pub use client::writer::{Group, Writer};
pub use membership::leader::StakeObservation;
pub use node::{Consensus, ConsensusConfig, GroupMember};
pub use rpc::external::{OutsideReply, OutsideRequest};
pub use rpc::transport::{PeerTransport, TransportError};
pub use rpc::wire::{FRAME_BYTES_MAX, Lane, PeerReply, PeerRequest, WireError};
pub use state::replica::{Replica, StateFile};
pub use state::watchers::{Hold, Watcher, Watchers};
pub use storage::space::free_space;
pub use types::error::ConsensusError;
