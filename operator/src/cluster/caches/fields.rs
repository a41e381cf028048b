//! Compares a live object with a desired one by hashes of their fields.

use std::fmt::Debug;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use kube::{Resource, ResourceExt as _};
use serde::Serialize;
use serde_json::Value;

/// Hashes of an object's fields as they are on the API server, for comparison with the desired object.
#[derive(Debug, Clone, Default)]
pub(crate) struct Live {
    /// Kind and name of the object's controller.
    pub(crate) controller: Option<Box<str>>,
    /// Hash of all fields.
    hash: u64,
    /// One hash per field, sorted. Cleared once the object is known to be in its desired state.
    pub(super) fields: Box<[u64]>,
}

impl PartialEq for Live {
    fn eq(&self, other: &Self) -> bool {
        (&self.controller, self.hash) == (&other.controller, other.hash)
    }
}

impl Live {
    pub(crate) fn of<K: Resource + Serialize>(object: &K) -> Self {
        let (fields, mut hasher) = (fields(object), DefaultHasher::new());
        fields.hash(&mut hasher);
        Self { controller: controller(object), hash: hasher.finish(), fields }
    }

    /// Returns whether the live object contains all fields of `wanted` with the same values. Additional fields, such as
    /// the API server's defaults, are ignored.
    pub(crate) fn covers<K: Serialize>(&self, wanted: &K) -> bool {
        fields(wanted).iter().all(|field| self.fields.binary_search(field).is_ok())
    }
}

pub(crate) fn controller(object: &impl Resource) -> Option<Box<str>> {
    let owner = object.owner_references().iter().find(|owner| owner.controller == Some(true))?;
    Some(format!("{} {}", owner.kind, owner.name).into())
}

/// Returns the sorted hashes of an object's fields. Each hash covers the field's path and value.
fn fields<K: Serialize>(object: &K) -> Box<[u64]> {
    fn add(value: &Value, path: &DefaultHasher, fields: &mut Vec<u64>) {
        let mut add_leaf = |value: &str| {
            let mut hash = path.clone();
            value.hash(&mut hash);
            fields.push(hash.finish());
        };
        match value {
            Value::Object(entries) => {
                for (name, value) in entries {
                    let mut path = path.clone();
                    name.hash(&mut path);
                    add(value, &path, fields);
                }
            }
            Value::Array(items) => {
                add_leaf(&format!("length {}", items.len()));
                for (index, value) in items.iter().enumerate() {
                    let mut path = path.clone();
                    index.hash(&mut path);
                    add(value, &path, fields);
                }
            }
            leaf => add_leaf(&leaf.to_string()),
        }
    }
    let mut value = serde_json::to_value(object).unwrap_or_default();
    if let Some(entries) = value.as_object_mut() {
        // The operator does not apply the status, or the metadata that the API server manages.
        entries.remove("status");
        if let Some(meta) = entries.get_mut("metadata").and_then(Value::as_object_mut) {
            let own = ["managedFields", "resourceVersion", "uid", "creationTimestamp", "generation"];
            meta.retain(|name, _| !own.contains(&name.as_str()));
        }
    }
    let mut fields = Vec::new();
    add(&value, &DefaultHasher::new(), &mut fields);
    fields.sort_unstable();
    fields.into()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_the_server_added_is_no_difference_but_what_it_lost_is() {
        let live = json!({ "spec": { "type": "ClusterIP", "clusterIP": "10.0.0.1", "ports": [{ "port": 1, "protocol": "TCP" }] } });
        let live = Live { fields: fields(&live), ..Live::default() };
        assert!(live.covers(&json!({ "spec": { "type": "ClusterIP", "ports": [{ "port": 1 }] } })));
        assert!(!live.covers(&json!({ "spec": { "type": "NodePort" } })));
        assert!(!live.covers(&json!({ "spec": { "ports": [{ "port": 1 }, { "port": 2 }] } })));
        assert!(!live.covers(&json!({ "metadata": { "labels": { "a": "b" } } })));
    }
}
