//! End-to-end tests of Mycelium. They use `kubectl`, as a user does, on the cluster that `make up` started.
//!
//! Most tests stop shared parts such as the chain or the leader. They therefore run one after the other, and each test
//! restores the quickstart. The tests in `isolated`, `plugin` and `wallet` run at the same time.

mod alerts;
mod chain;
mod decisions;
mod empty_cluster;
mod failover;
mod fields;
mod gateway;
mod group;
mod image_names;
mod install;
mod isolated;
mod local_cluster;
mod monitoring;
mod plugin;
mod python;
mod repair;
mod schedules;
mod signing;
mod store;
mod tour;
mod updates;
mod wallet;
mod world;
