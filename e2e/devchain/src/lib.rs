//! A Bittensor chain for tests. It starts in milliseconds, needs no Docker, and works with unmodified clients.

pub mod admin;
pub mod args;
pub mod beacon;
pub mod client;
pub mod extensions;
pub mod faults;
mod fees;
pub mod genesis;
pub mod keys;
pub mod metadata;
pub mod metrics;
pub mod node;
pub mod pallets;
mod program;
pub mod rpc;
pub mod run;
pub mod runtime;
pub mod upgrade;

pub use program::main;
