//! The sidecar of a validator or miner. It holds the hotkey and the connection to the chain, maintains the registry,
//! takes part in the Raft group, and serves the HTTP API to the pod.
//!
//! No module imports one of an earlier line:
//!
//! - `program` and `cli` are the command line. `run` builds all parts from `config` and `args`, and owns the order of shutdown.
//! - `doctor` checks chain, keys and library without a running sidecar.
//! - `http` serves the API from the handles in `app`.
//! - `standby` has the tasks of a replica without a program.
//! - `checkpoint` copies the program's directory through the store.
//! - `axon` serves peers. `store` has the stores outside of the group, and `chain` passes chain data on.
//! - `group` is the connection to the other validators.
//! - `subnet` has the registry that these parts share, and `telemetry` their logs, metrics and traces.
//! - `wallet` serves programs that know nothing of Mycelium, and `signer` uses the hotkey.
//! - `net`, `network_file`, `subnet_file`, `watched_file` and `signals` have listeners, files and signals.

mod app;
mod axon;
mod chain;
mod checkpoint;
mod cli;
mod doctor;
mod group;
mod http;
mod net;
mod network_file;
mod program;
mod run;
mod signals;
mod signer;
mod standby;
mod store;
mod subnet;
mod subnet_file;
mod wallet;
mod watched_file;

pub mod args;
pub mod config;
pub mod telemetry;

pub use program::main;
