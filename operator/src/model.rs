//! The types and pure functions that all other modules share: nodes, labels, conditions, and facts about pods and
//! neurons.
//!
//! A node is a Validator or a Miner. A Kubernetes node is called a machine.

pub(crate) mod conditions;
pub(crate) mod earnings;
pub(crate) mod feed;
pub(crate) mod genesis;
pub(crate) mod images;
pub(crate) mod kube_node;
pub(crate) mod labels;
pub(crate) mod pod_health;
pub(crate) mod replicas;
pub(crate) mod revision;
pub(crate) mod workload;

pub(crate) use crds::quantity;
