//! The reconcile of a Validator or Miner.
//!
//! [`reconcile`] adds the finalizer, and then runs [`observe`], [`plan`] (pure), [`apply`] and [`status`] (pure).
//! [`finalize`] handles a deleted node. An invalid spec changes nothing: the last working pod keeps running, and the
//! condition `InvalidSpec` has the reason and the fix.

pub(crate) mod apply;
mod axon_address;
mod blocked;
pub(crate) mod finalize;
mod last_lines;
pub(crate) mod observe;
mod plan;
pub(crate) mod reconcile;
mod signing_lease;
mod spec_check;
pub(crate) mod status;
mod step;
mod taken_ports;
