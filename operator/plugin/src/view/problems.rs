//! The problems of a node, as the operator has written them to its status.

pub(crate) use crds::v1alpha1::problems::*;
use jiff::Timestamp;

use crate::cluster::workload::Workload;

/// All problems of a node. The first one is the one to fix.
pub(crate) fn of(workload: &Workload, now: Timestamp) -> Vec<Problem> {
    let status = &workload.status;
    // Weights also become late while the operator is down. An operator of an earlier release writes no phase.
    let due = status.neuron.as_ref().and_then(|neuron| neuron.weights_due_time.as_ref());
    if status.phase.is_none() || due.is_some_and(|due| now > due.0) {
        return rank(status, workload.is_validator(), now);
    }
    status.problems.clone()
}

#[cfg(test)]
pub(crate) mod tests;
