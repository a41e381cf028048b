//! Runs subnet code that is unaware of Mycelium in pods. Each test has its own chain and Network.

mod git;
mod pods;
pub(crate) mod programs;
pub(crate) mod repository;
pub(crate) mod subnet;
