//! Spec fields that are meant only for the first start after a migration or restore.
//!
//! If they stayed in the spec, they would apply again whenever a validator loses its history, for example in a new
//! cluster, and would start old code. Backups therefore omit them, and the command that added them removes them when it
//! finishes.

use serde_json::Value;

use super::annotations::FIRST_START_VOLUME;

const GATE_SUFFIX: &str = "-state-restored";

/// Returns the name of the ConfigMap that the pod waits for, so that it does not start before its data is in place.
pub fn gate(pod: &str) -> String {
    format!("{pod}{GATE_SUFFIX}")
}

/// Removes `source.initialCommit`, `updates.waitForFirstPod` and the references to the [`gate`].
///
/// The spec is handled as raw JSON, so that fields from a newer release are preserved.
pub fn remove_instructions(spec: &mut Value) {
    for (section, field) in [("source", "initialCommit"), ("updates", "waitForFirstPod")] {
        if let Some(Value::Object(fields)) = spec.get_mut(section) {
            fields.remove(field);
        }
    }
    let Some(pod) = spec.pointer_mut("/template/spec") else { return };
    let is_gate = |reference: &Value| reference["name"].as_str().is_some_and(|name| name.ends_with(GATE_SUFFIX));
    let had_volume =
        remove_items(pod, "volumes", |one| one["name"] == FIRST_START_VOLUME && is_gate(&one["configMap"]));
    for container in pod.get_mut("containers").and_then(Value::as_array_mut).into_iter().flatten() {
        remove_items(container, "volumeMounts", |mount| had_volume && mount["name"] == FIRST_START_VOLUME);
        remove_items(container, "envFrom", |source| is_gate(&source["configMapRef"]));
    }
}

/// Removes the matching items from a list, and returns whether there were any. A list that becomes empty is removed
/// too.
fn remove_items(object: &mut Value, list: &str, is_meant: impl Fn(&Value) -> bool) -> bool {
    let Some(fields) = object.as_object_mut() else { return false };
    let Some(Value::Array(items)) = fields.get_mut(list) else { return false };
    let has_changed = items.extract_if(.., |item| is_meant(item)).count() > 0;
    if has_changed && items.is_empty() {
        fields.remove(list);
    }
    has_changed
}
