//! Background tasks that read what no watch reports: chains, gateways, sidecars, axons and registries. Reconciles and metrics use their last
//! results.

pub(crate) mod axons;
pub(crate) mod chains;
pub(crate) mod gateways;
pub(crate) mod leases;
pub(crate) mod registries;
pub(crate) mod sidecars;
