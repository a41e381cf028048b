//! Tests of the replicated state through its public API.

mod cost;
mod keyspace;
mod maintenance;
mod proofs;
mod properties;
mod version_2;
