//! Limits for the request rate of each caller, for the bytes per second of all callers outside the group, and for the memory of messages
//! that are in flight.

pub(crate) mod bandwidth;
pub(crate) mod connection_memory;
pub(crate) mod local_memory;
pub(crate) mod pod_memory;
pub(crate) mod rates;
