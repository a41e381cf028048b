//! Limits on each caller's request rate, on the total bandwidth of callers outside the group, and on the memory of
//! in-flight messages.

pub(crate) mod bandwidth;
pub(crate) mod connection_memory;
pub(crate) mod local_memory;
pub(crate) mod pod_memory;
pub(crate) mod rates;
