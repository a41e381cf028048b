//! Tests SDK miners under faults and changes, with a validator that sends signed requests. Each test has its own chain.

pub(crate) mod dead_server;
mod fleet;
mod income;
pub(crate) mod program;
mod serving;
