//! Stores and store tasks outside of the group.
//!
//! [`standalone`] is a store in memory, [`remote`] forwards to the store of a group, and [`snapshots`] writes scheduled backups.

pub(crate) mod remote;
pub(crate) mod snapshots;
pub(crate) mod standalone;
