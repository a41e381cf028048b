//! Converts the annotations with which the release 187c083b kept a workload from running. Pure.
//!
//! A workload that this release stopped for a backup, or whose `restore state` was interrupted, needs no conversion. It
//! stays suspended.

use std::collections::BTreeSet;

use crds::v1alpha1::hold::{Hold, HoldReason, Holds};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PodSpec;

use super::refers_to_gate;
use crate::model::labels;
use crate::model::workload::Workload;

/// Prefix of the annotations that mark an unfinished `copy`. The value is its destination.
const COPYING: &str = "mycelium.network/copying-";
/// Annotation that records a successful `copy`.
const COPIED: &str = "mycelium.network/copied";
const ID: &str = "converted";
const OWNER: &str = "an earlier release";

/// Returns the first record of a workload, which is empty if there is nothing to convert. `is_waiting` says that the
/// manifest asks to wait for data that has not arrived.
pub(super) fn convert(workload: &Workload, has_gate: bool, is_waiting: bool, now: Timestamp) -> Holds {
    let has = |annotation: &str| workload.annotations.contains_key(annotation);
    let hold = |reason| Hold::new(reason, ID.into(), OWNER.into(), now);
    let mut record = Holds::default();

    if workload.spec.suspend && has(labels::REVERTED) {
        record.insert(hold(HoldReason::MigrationReverted));
    }
    if workload.spec.suspend && has(labels::AWAITS_START) {
        record.insert(hold(HoldReason::RestoreUnconfirmed));
    }

    // `restore all` added the gate to the containers once the files were in place, so it waits only for the store.
    let containers_only = PodSpec { volumes: None, ..workload.spec.template.spec.read() };
    if has(labels::AWAITS_START) && workload.is_in_first_start && refers_to_gate(workload, &containers_only) {
        record.has_arrived = true;
        if !workload.spec.suspend && !has_gate {
            record.insert(hold(HoldReason::RestoringStore));
        }
        return record;
    }

    let copies = workload.annotations.iter().filter(|(name, _)| name.starts_with(COPYING));
    let unfinished: BTreeSet<String> = copies.map(|(_, destination)| destination.clone()).collect();
    if is_waiting && (has(COPIED) || !unfinished.is_empty()) {
        record.insert(Hold { unfinished, has_data: has(COPIED), ..hold(HoldReason::WaitingForData) });
    }
    record
}
