//! Tasks and reads on top of the chain client.
//!
//! [`ingest`] passes each metagraph on, [`node_status`] polls the values of this node, [`commits`] follows its committed weights,
//! and [`reads`] serves single requests.

pub(crate) mod commits;
pub(crate) mod ingest;
pub(crate) mod node_status;
pub(crate) mod reads;
pub(crate) mod relay;
