//! etcd's gRPC API for the store, so that `etcdctl` and the etcd clients of all languages work unmodified.
//!
//! [`Member`] is the store in this process: alone, or in the group of `sidecar-consensus`. One lock protects the keyspace together with
//! the table of watchers, so a watcher misses no change. `kv`, `watch`, `lease`, `cluster` and `auth` are the services. `convert` translates between etcd's messages and the
//! types of `sidecar-store`, which decides everything that all replicas must agree on.
//!
//! Clients outside the group use the same services over the network (`outside`). [`forward()`] is their side of the connection.
//! Those with a token need no forwarder, and can only read ([`Login`]).

mod auth;
mod change;
mod cluster;
mod convert;
mod forward;
mod kv;
mod lease;
mod listener;
mod login;
mod member;
mod memory;
mod outside;
mod parts;
mod rates;
mod raw;
mod restore;
mod room;
mod scans;
mod server;
mod watch;

#[cfg(test)]
mod tests;

pub use auth::{AccessRules, Clients, Users};
pub use forward::{Remote, forward};
pub use login::Login;
pub use member::{Member, Settings};
pub use raw::RawCodec;
pub use restore::restore;
pub use server::{Services, serve};
