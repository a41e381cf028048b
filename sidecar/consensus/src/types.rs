//! What all other modules share: configuration, errors, durations, and the types of Raft with their encoding.

pub(crate) mod config;
pub(crate) mod error;
pub(crate) mod format;
pub(crate) mod performance;
pub(crate) mod proposal;
pub(crate) mod timing;
pub(crate) mod type_config;
