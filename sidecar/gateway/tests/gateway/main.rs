//! Tests the gateway over real sockets, between a jsonrpsee client and the development chain.

#![expect(clippy::unwrap_used, clippy::panic, reason = "the helpers of tests may fail")]

mod batched_reads;
mod clients;
mod endpoints;
mod evm;
mod lab;
mod rate_limits;
mod reads;
mod submissions;
