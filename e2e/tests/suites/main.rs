//! End-to-end tests of Mycelium. Most use `kubectl`, as a user does, on the cluster that `make up` started.
//!
//! Tests that change the quickstart take turns, and each restores it. Tests with a chain of their own run beside them, and those that
//! stop the operator or the API server run alone. `.ci/runner/cluster.py` has the order, and the part of each test.

mod alerts;
mod backup;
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
mod miners;
mod monitoring;
mod page;
mod plugin;
mod python;
mod repair;
mod schedules;
mod server;
mod signing;
mod store;
mod tour;
mod updates;
mod wallet;
mod world;
