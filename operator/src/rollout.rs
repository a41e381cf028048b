//! Decides when a pod may be stopped or replaced.
//!
//! A working pod is only disrupted once [`decide::decide`] allows it. [`disruptions`] collects the input for that
//! decision.

pub(crate) mod canary;
pub(crate) mod decide;
pub(crate) mod disruptions;
pub(crate) mod ended_pods;
pub(crate) mod endpoints;
