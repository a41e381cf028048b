//! Access to the Kubernetes API: watches, stores and caches, controllers, writes, events and leader election.
//!
//! Each kind has one watch. Reconciles read from [`stores`] and [`caches`], and write through [`writes`].

pub(crate) mod caches;
pub(crate) mod controller;
pub(crate) mod dry_run;
pub(crate) mod events;
pub(crate) mod hotkeys;
pub(crate) mod leader;
pub(crate) mod stores;
pub(crate) mod throttle;
pub(crate) mod triggers;
pub(crate) mod watches;
pub(crate) mod writes;
