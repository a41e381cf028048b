//! The tasks that serve store clients: `requests` sends proposals and reads to the leader, `writer` signs commands, and `leases` revokes
//! expired leases.

pub(crate) mod leases;
pub(crate) mod requests;
pub(crate) mod writer;
