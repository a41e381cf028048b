//! Tests the real binary over its sockets: JSON-RPC, signed extrinsics and signals.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a failed test stops")]

mod bad_input;
mod basics;
mod chain_head;
mod faults;
mod fuzz;
mod harness;
mod operation;
mod pool;
mod real_runtime;
mod specs;
mod yuma;
