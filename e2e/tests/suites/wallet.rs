//! Programs that know nothing of Mycelium run in pods. Each test has a chain and a Network of its own.

mod git;
mod pods;
pub(crate) mod programs;
pub(crate) mod repository;
pub(crate) mod subnet;
