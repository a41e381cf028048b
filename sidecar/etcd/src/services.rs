//! etcd's gRPC services, and the code that they share for authentication, scans and large responses.

pub(crate) mod admission;
pub(crate) mod api;
pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod concurrency;
pub(crate) mod external;
pub(crate) mod kv;
pub(crate) mod lease;
mod pacing;
pub(crate) mod parts;
mod restore;
pub(crate) mod scans;
pub(crate) mod watch;
