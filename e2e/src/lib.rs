//! Runs local Kubernetes clusters without Docker, deploys Mycelium on them, and provides helpers for end-to-end tests.
//!
//! `mycelium-cluster` uses the modules in this order:
//! 1. [`cluster::choice`] chooses between local processes and kind.
//! 2. [`packages`] and [`cluster::programs`] install what the cluster needs.
//! 3. [`cluster`] starts, repairs and removes the cluster.
//! 4. [`image`] builds the workspace's images.
//! 5. [`deploy`] installs the charts, and waits until everything is Ready.
//!
//! [`cluster::provisioner`] creates volumes while the cluster runs, and [`cluster::store`] optionally replaces etcd.
//! The tests use [`kubectl`] and [`wait`].
//!
//! All of a cluster's files are in one directory, and all its processes are in one network namespace. Its bridges,
//! routes and packet filter rules therefore cannot collide with the host's, and disappear with the namespace. No packet
//! leaves the host.

pub mod args;
pub mod bench;
pub mod cluster;
pub mod command;
pub mod deploy;
pub mod image;
pub mod kubectl;
pub mod layout;
pub mod packages;
pub mod progress;
pub mod release;
pub mod run;
pub mod wait;

use sha2::{Digest, Sha256};

/// The SHA-256 of `bytes` in lowercase hexadecimal digits.
pub fn sha256_hex(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(Sha256::digest(bytes.as_ref()))
}
