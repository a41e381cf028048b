//! Tests of the replicated state through its public API.

mod authors;
mod cost;
mod group;
mod keyspace;
mod maintenance;
mod proofs;
mod properties;
mod version_2;
mod version_3;
