//! The sidecar of a validator or miner. It holds the hotkey and the connection to the chain, maintains the registry,
//! takes part in the Raft group, and serves the HTTP API to the pod.
//!
//! Reading order: `run` builds all parts and owns the order of shutdown. `app` is what the parts share. `ingest` passes
//! chain data to the registry and the group. `http` serves the API, and `axon` serves peers. `group`, `peer_rpc` and
//! `peer_tls` are the connection to the other validators. `remote_store` connects a miner to their store. `wallet` serves
//! programs that know nothing of Mycelium.

mod app;
mod axon;
mod chain;
mod group;
mod http;
mod net;
mod program;
mod run;
mod signer;
mod store;
mod wallet;
mod watched_file;

pub mod args;
pub mod cli;
pub mod config;
pub mod telemetry;

pub use program::main;
