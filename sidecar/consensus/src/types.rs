//! Types that all other modules share: configuration, errors, timing, and the Raft types with their encoding.

pub(crate) mod config;
pub(crate) mod error;
pub(crate) mod format;
pub(crate) mod performance;
pub(crate) mod proposal;
pub(crate) mod timing;
pub(crate) mod type_config;
