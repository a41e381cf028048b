//! etcd's gRPC API for the store, so that `etcdctl` and other etcd clients work unmodified.
//!
//! Each module imports only those after it in this list:
//! - `server` routes calls, and `client` has the clients that the sidecar needs.
//! - `services` implements the calls.
//! - `store` has the [`Member`]: the store in this process, standalone or in the group of `sidecar-consensus`.
//! - `limits` bounds rates and memory.
//! - `protocol` translates between etcd's messages and the types of `sidecar-store`, which decides everything that replicas must agree on.
//!
//! Clients outside the group use the same services over the network (`services::external`). [`forward()`] is their side of the connection.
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
pub use client::keys::{KeysClient, ListedKey};
pub use client::restore::restore;
pub use client::save::save;
pub use protocol::raw::RawCodec;
pub use server::login::Login;
pub use server::router::{Services, serve};
pub use store::clients::{AccessRules, Clients, Users};
pub use store::member::{Member, Settings};
