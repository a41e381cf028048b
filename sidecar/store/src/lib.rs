//! The state that the validators of a group replicate, and the commands that change it.
//!
//! This crate is pure. [`ReplicatedState::apply`] depends only on the command and the current state.
//! There is no IO, no clock, no randomness and no unordered map (`clippy.toml` of this crate bans them). Replicas that
//! applied the same log therefore have the same [`ReplicatedState::hash`]. `sidecar-consensus` orders the commands and
//! writes log and snapshots to disk. This crate does not depend on Raft.
//!
//! The state has three parts: what the group knows about its members, the [`keyspace`] of the users, and who may use which keys
//! ([`access`]).

pub mod access;
mod apply;
pub mod backup;
mod budget;
pub mod charter;
mod command;
pub mod election_weights;
pub mod envelope;
mod error;
pub mod keyspace;
mod maintenance;
pub mod proof;
mod restore;
mod snapshot;
mod space;
mod state;
pub mod token;

pub use budget::ENTRY_COST_MAX;
pub use command::{Command, KeysReply, MemberRecord, Reply};
pub use election_weights::{Observation, Weight, WeightTable};
pub use error::{ApplyError, SnapshotError};
pub use maintenance::Maintenance;
pub use restore::RestorePart;
pub use snapshot::FileReader;
pub use state::{ReplicatedState, VERSION, WEIGHTS_MAX};
