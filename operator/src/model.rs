//! Types and pure functions that all other modules share: workloads, labels, conditions, and facts about pods and
//! neurons.
//!
//! A *workload* is a Validator or a Miner. A Kubernetes node is called `kube_node` in the code.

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
