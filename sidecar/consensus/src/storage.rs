//! The folder of a member: identity, write-ahead log and snapshot, and the storage traits of openraft on top of them.
//!
//! `folder` opens all of it, after `versions` has checked the formats. `purge` and `space` keep the volume from filling up.

pub(crate) mod disk;
pub(crate) mod folder;
pub(crate) mod log;
pub(crate) mod log_store;
pub(crate) mod purge;
pub(crate) mod segment;
pub(crate) mod snapshot;
pub(crate) mod space;
pub(crate) mod state_machine;
pub(crate) mod versions;
