//! Reads and changes the cluster through the user's `kubectl`: validators, miners, their pods and their volumes.

pub(crate) mod changes;
pub(crate) mod control;
pub(crate) mod disk;
pub(crate) mod environment;
pub(crate) mod hold;
pub(crate) mod kube_node;
pub(crate) mod kubectl;
pub(crate) mod last_lines;
pub(crate) mod launch;
pub(crate) mod logs;
pub(crate) mod operator;
pub(crate) mod parallel;
pub(crate) mod pod_spec;
pub(crate) mod selection;
pub(crate) mod sidecar;
pub(crate) mod space;
pub(crate) mod start;
pub(crate) mod state_gate;
pub(crate) mod storage;
pub(crate) mod suspension;
pub(crate) mod target;
pub(crate) mod usage;
pub(crate) mod variables;
pub(crate) mod wait;
pub(crate) mod workload;
