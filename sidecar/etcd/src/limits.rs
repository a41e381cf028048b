//! Limits for the request rate of each caller, and for the memory of messages that are in flight.

pub(crate) mod local_memory;
pub(crate) mod rates;
pub(crate) mod remote_memory;
