//! The tasks that serve store clients: `requests` sends proposals and reads to the leader, `writer` signs commands, `leases` revokes
//! expired leases, and `maintenance` ends what callers have left.

pub(crate) mod leases;
pub(crate) mod maintenance;
pub(crate) mod requests;
pub(crate) mod writer;
