//! When a pod may be taken down or replaced.
//!
//! One function decides: [`decide::decide`] must agree before a working pod is disrupted. [`disruptions`] collects its
//! input.

pub(crate) mod canary;
pub(crate) mod decide;
pub(crate) mod disruptions;
pub(crate) mod ended_pods;
pub(crate) mod endpoints;
