//! etcd's gRPC API for the store, so that `etcdctl` and other etcd clients work unmodified.
//!
//! Each module imports only those after it in this list:
//! - `server` routes calls, and `client` contains the clients that the sidecar needs.
//! - `services` implements the calls.
//! - `store` defines the [`Member`]: the store in this process, either standalone or in a `sidecar-consensus` group.
//! - `limits` bounds rates and memory.
//! - `protocol` translates between etcd's messages and the types of `sidecar-store`, the crate that decides everything
//!   that replicas must agree on.
//!
//! Clients outside the group use the same services over the network (`services::external`), with [`forward()`] on their
//! side of the connection. Clients with a token do not need a forwarder, but can only read ([`Login`]).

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
