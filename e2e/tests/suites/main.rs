//! End-to-end tests of Mycelium. Most use `kubectl`, as a user would, on the cluster that `make up` started.
//!
//! Tests that change the quickstart run one at a time, and each restores it. Tests with their own chain run in parallel
//! with them, and tests that stop the operator or the API server run alone. `.ci/runner/cluster.py` defines the order,
//! and assigns each test to a part.

mod alerts;
mod backup;
mod beacon;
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
mod neighbours;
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
