//! A member's data folder (identity, write-ahead log and snapshot), and openraft's storage traits on top of it.
//!
//! `folder` opens the files, after `versions` has checked their formats. `purge` and `space` keep the volume from
//! filling up.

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
