//! Refuses a downgrade while a validator or miner is held, because an older operator might start it.

use anyhow::Result;
use crds::v1alpha1::hold::{self, Holds};
use k8s_openapi::api::core::v1::ConfigMap;

use super::check::Check;
use crate::cluster::kubectl::{Kubectl, List};

/// Returns a failed check for each hold. This reads the stored holds, because they outlive their Validator or Miner.
pub(super) fn checks(kubectl: &Kubectl) -> Result<Vec<Check>> {
    let selector = "--selector=app.kubernetes.io/managed-by=mycelium";
    let records: List<ConfigMap> = kubectl.get(&["configmaps", "--all-namespaces", selector])?;
    Ok(records.items.iter().flat_map(problems).map(|text| Check::failed("holds", text)).collect())
}

fn problems(record: &ConfigMap) -> Vec<String> {
    let (Some(name), Some(namespace)) = (&record.metadata.name, &record.metadata.namespace) else { return Vec::new() };
    let (Some(pod), Some(data)) = (name.strip_suffix(&hold::config_map("")), &record.data) else { return Vec::new() };
    // The ConfigMaps of a workload whose own name has that ending are no records.
    if !data.keys().any(|key| key.starts_with("holds.")) {
        return Vec::new();
    }
    let workload = pod.replacen('-', "/", 1);
    let Ok(holds) = Holds::read(data) else {
        return vec![format!("the holds of {workload} in {namespace} cannot be read: use a newer plugin")];
    };
    let describe = |hold: &hold::Hold| {
        let (state, advice) = (hold.reason.describe(), hold.reason.advice(&workload));
        format!("{workload} in {namespace} {state}, and an older operator could start it: {advice}")
    };
    // A hold only expires while the workload exists, but such a hold does not mean that the files are incomplete.
    let owners = record.metadata.owner_references.as_deref().unwrap_or_default();
    let is_deleted = !owners.is_empty() && owners.iter().all(|owner| owner.kind == "PersistentVolumeClaim");
    holds.holds.iter().filter(|hold| !is_deleted || !hold.reason.expires()).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use crds::v1alpha1::hold::{Hold, HoldReason};
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_record_with_a_hold_or_a_newer_format_is_a_problem() {
        let of = |data| {
            let record = json!({ "metadata": { "name": "validator-sn-7-holds", "namespace": "a" }, "data": data });
            problems(&serde_json::from_value(record).unwrap())
        };
        let mut holds = Holds::default();
        assert_eq!(of(json!(holds.to_data())), [""; 0]);
        assert_eq!(of(json!({ "settings.json": "{}" })), [""; 0]);
        assert!(of(json!({ "holds.v2.json": "{}" }))[0].contains("newer plugin"));
        holds.insert(Hold::new(HoldReason::Restoring, "1".into(), "me".into(), jiff::Timestamp::UNIX_EPOCH));
        assert!(of(json!(holds.to_data()))[0].starts_with("validator/sn-7 in a is being restored"));
    }

    #[test]
    fn backup_of_a_deleted_workload_is_no_problem() {
        let count = |reason, owners: &[&str]| {
            let mut holds = Holds::default();
            holds.insert(Hold::new(reason, "1".into(), "me".into(), jiff::Timestamp::UNIX_EPOCH));
            let owners: Vec<_> = owners.iter().map(|kind| json!({ "kind": kind })).collect();
            let metadata = json!({ "name": "validator-a-holds", "namespace": "a", "ownerReferences": owners });
            problems(&serde_json::from_value(json!({ "metadata": metadata, "data": holds.to_data() })).unwrap()).len()
        };
        assert_eq!(count(HoldReason::BackingUp, &["PersistentVolumeClaim"]), 0);
        assert_eq!(count(HoldReason::BackingUp, &["Validator", "PersistentVolumeClaim"]), 1);
        assert_eq!(count(HoldReason::BackingUp, &[]), 1);
        assert_eq!(count(HoldReason::Restoring, &["PersistentVolumeClaim"]), 1);
    }
}
