//! Local Kubernetes clusters without Docker, the deployment of Mycelium on them, and helpers for the end-to-end tests.
//!
//! The program `mycelium-cluster` uses the modules in this order: [`cluster::choice`] chooses between local processes and kind.
//! [`packages`] and [`cluster::programs`] install what the cluster needs. [`cluster`] starts, repairs and removes the cluster.
//! [`image`] creates the images of the workspace. [`deploy`] installs the charts and waits until everything is Ready.
//! [`cluster::provisioner`] creates volumes while the cluster runs. [`cluster::store`] replaces etcd if the user wants it. The tests use [`kubectl`] and [`wait`].
//!
//! All files of a cluster are in one directory, and all its processes are in one network namespace. Its bridges, routes
//! and packet filter rules cannot collide with those of the machine, no packet leaves the machine, and everything
//! disappears with the namespace.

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
