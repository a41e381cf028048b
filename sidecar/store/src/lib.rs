//! The state that the validators of a group replicate, and the commands that change it.
//!
//! This crate is pure: [`ReplicatedState::apply`] depends only on the command and the current state. The crate's
//! `clippy.toml` bans IO, clocks, randomness and unordered maps. Replicas that have applied the same log therefore have
//! the same [`ReplicatedState::hash`]. The crate does not depend on Raft. `sidecar-consensus` orders the commands, and
//! writes the log and snapshots to disk.
//!
//! The state has three parts: what the group knows about its members, the users' [`keyspace`], and the permissions on
//! keys ([`access`]). In this crate, a "node" is a Raft node: a member with one particular disk.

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
mod shares;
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
