//! etcd's gRPC API for the store, so that `etcdctl` and the etcd clients of all languages work unmodified.
//!
//! [`Member`] is the store in this process: alone, or in the group of `sidecar-consensus`. One lock protects the keyspace together with
//! the table of watchers, so a watcher misses no change. `kv`, `watch`, `lease`, `cluster` and `auth` are the services. `convert` translates between etcd's messages and the
//! types of `sidecar-store`, which decides everything that all replicas must agree on.
//!
//! Clients outside the group use the same services over the network (`outside`). [`forward()`] is their side of the connection.
//! Those with a token need no forwarder, and can only read ([`Login`]).

mod client;
mod limits;
mod protocol;
mod server;
mod services;
mod store;

#[cfg(test)]
mod tests;

pub use client::forward::{Remote, forward};
pub use client::restore::restore;
pub use protocol::raw::RawCodec;
pub use server::login::Login;
pub use server::router::{Services, serve};
pub use services::auth::{AccessRules, Clients, Users};
pub use store::member::{Member, Settings};
