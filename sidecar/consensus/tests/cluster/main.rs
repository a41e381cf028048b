//! Tests of whole groups in one process, with real disks and a network that tests can cut.
//!
//! The tests run on tokio's paused clock, and wait with a deadline for the expected leader and state.

mod access;
mod clients;
mod damage;
mod elections;
mod forming;
mod harness;
mod outdated;
mod owners;
mod performance;
mod recovery;
mod schedules;
mod upgrades;
