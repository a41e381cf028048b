//! Reads and writes a workload's volumes through a temporary pod.

pub(crate) mod pod;
pub(crate) mod transfer;
