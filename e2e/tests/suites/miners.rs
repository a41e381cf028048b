//! Miners of the SDK under faults and changes, with a validator that sends signed requests. Each test has a chain of its own.

pub(crate) mod fleet;
mod program;
pub(crate) mod serving;
