//! Reconciles a workload, which is a Validator or a Miner.
//!
//! [`reconcile`] adds the finalizer, and then runs [`observe`], [`plan`] (pure), [`apply`] and [`status`] (pure).
//! [`finalize`] cleans up after a deleted workload. An invalid spec is not applied: the last working pod keeps running,
//! and the `InvalidSpec` condition reports the problem and how to fix it.

pub(crate) mod apply;
mod axon_address;
mod blocked;
pub(crate) mod finalize;
pub(crate) mod hold;
mod last_lines;
pub(crate) mod observe;
mod plan;
pub(crate) mod reconcile;
mod signing_lease;
mod spec_check;
pub(crate) mod status;
mod step;
mod taken_ports;
mod unsupported;
