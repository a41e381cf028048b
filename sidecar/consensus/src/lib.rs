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

mod bootstrap;
mod campaign;
mod clients;
mod disk;
mod error;
mod explain;
mod fallback;
mod folder;
mod format;
mod guard;
mod heartbeat;
mod inbox;
mod leader;
mod leases;
mod log;
mod log_store;
mod membership;
mod network;
mod node;
mod outside;
mod proposals;
mod purge;
mod ranking;
mod replica;
mod segment;
mod snapshot;
mod space;
mod state_machine;
mod timing;
mod transport;
mod type_config;
mod watchers;
mod wire;
mod writer;

pub mod fake;

pub use clients::RequestError;
pub use error::ConsensusError;
pub use leader::StakeObservation;
pub use node::{Consensus, ConsensusConfig, GroupMember};
pub use outside::{OutsideReply, OutsideRequest};
pub use replica::{Replica, StateFile};
pub use space::free_space;
pub use transport::{PeerTransport, TransportError};
pub use watchers::{Hold, Watcher, Watchers};
pub use wire::{FRAME_BYTES_MAX, Lane, PeerReply, PeerRequest, WireError};
pub use writer::{Group, Writer};
