//! The gateway between real sockets: jsonrpsee's client on one side, and the development chain on the other.

#![expect(clippy::unwrap_used, clippy::panic, reason = "the helpers of tests may fail")]

mod batched_reads;
mod clients;
mod endpoints;
mod evm;
mod lab;
mod rate_limits;
mod reads;
mod submissions;
