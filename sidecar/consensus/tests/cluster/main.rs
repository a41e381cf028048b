//! Whole groups in one process, with real disks and a network that tests can cut.
//!
//! These tests use real time, and the machine may be busy. They wait with a deadline for the expected leader and state,
//! and never assert how many milliseconds an operation took.

mod access;
mod clients;
mod elections;
mod forming;
mod harness;
mod owners;
mod performance;
mod recovery;
mod schedules;
