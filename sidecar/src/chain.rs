//! Background tasks and reads that build on the chain client.
//!
//! [`ingest`] distributes each metagraph, [`node_status`] polls the status of this validator or miner, [`commits`]
//! tracks its weight commits, and [`reads`] serves individual API requests.

pub(crate) mod commits;
pub(crate) mod ingest;
pub(crate) mod node_status;
pub(crate) mod reads;
pub(crate) mod relay;
