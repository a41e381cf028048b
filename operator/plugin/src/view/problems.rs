//! Reads a workload's problems from the status that the operator wrote.

pub(crate) use crds::v1alpha1::problems::*;
use jiff::Timestamp;

use crate::cluster::workload::Workload;

/// Returns all problems of a workload, starting with the problem to fix first.
pub(crate) fn of(workload: &Workload, now: Timestamp) -> Vec<Problem> {
    let status = &workload.status;
    // Rank the problems here if the weights are overdue, which can also happen while the operator is down, or if the
    // operator has not written a phase yet.
    let due = status.neuron.as_ref().and_then(|neuron| neuron.weights_due_time.as_ref());
    if status.phase.is_none() || due.is_some_and(|due| now > due.0) {
        return rank(status, workload.is_validator(), now);
    }
    status.problems.clone()
}

#[cfg(test)]
pub(crate) mod tests;
