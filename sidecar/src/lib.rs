//! The sidecar of a validator or miner. It holds the hotkey and the chain connection, maintains the registry, takes
//! part in the Raft group, and serves the HTTP API to the pod.
//!
//! The modules are layered, and none may import a module from an earlier line of this list:
//!
//! - `program` and `cli` are the command line. `run` builds all components from `config` and `args`, and controls the
//!   shutdown order.
//! - `doctor` checks the chain, the keys and the Bittensor library without a running sidecar.
//! - `http` serves the API from the handles in `app`.
//! - `standby` contains the tasks of a replica that does not run the subnet's code.
//! - `checkpoint` copies the validator's data directory through the store, and `log_archive` saves its log.
//! - `axon` serves peers. `store` contains the stores outside the group, and `chain` distributes chain data.
//! - `group` connects to the other validators.
//! - `subnet` holds the registry that these components share, and `telemetry` their logs, metrics and traces.
//! - `wallet` supports unmodified subnet code, and `remote_signer` accepts the connections of `signer serve`.
//! - `net`, `network_file`, `subnet_file`, `watched_file` and `signals` handle listeners, files and signals.

mod app;
mod axon;
mod chain;
mod checkpoint;
mod cli;
mod doctor;
mod group;
mod http;
mod log_archive;
mod net;
mod network_file;
mod program;
mod remote_signer;
mod run;
mod signals;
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
