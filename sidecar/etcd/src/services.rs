//! The gRPC services of etcd, one file for each, and what they share: authentication, scans and large responses.

pub(crate) mod admission;
pub(crate) mod api;
pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod concurrency;
pub(crate) mod external;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod parts;
mod restore;
pub(crate) mod scans;
pub(crate) mod watch;
