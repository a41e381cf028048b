//! Background tasks that poll what Kubernetes watches do not cover: chains, gateways, sidecars, axons and registries.
//! Reconciles and metrics use their latest results.

pub(crate) mod axons;
pub(crate) mod chains;
pub(crate) mod gateways;
pub(crate) mod leases;
pub(crate) mod registries;
pub(crate) mod sidecars;
