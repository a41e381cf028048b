//! The tasks that serve store clients. `requests` sends proposals and reads to the leader, `writer` signs commands,
//! `leases` revokes expired leases, and `maintenance` cleans up after deregistered hotkeys and reserves disk space.

pub(crate) mod leases;
pub(crate) mod maintenance;
pub(crate) mod requests;
pub(crate) mod writer;
