//! The Kubernetes objects that a spec needs, in a form that can be applied to another cluster.
//!
//! Their content is kept as untyped JSON, so that a backup preserves fields from newer releases.

use std::collections::BTreeSet;

use anyhow::Result;
use crds::v1alpha1::GROUP;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::cluster::kubectl::Kubectl;
use crate::cluster::suspension::{self, Suspension};

pub(super) const SECRET: &str = "Secret";
pub(super) const CLAIM: &str = "PersistentVolumeClaim";
pub(super) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Prefixes of annotations that describe the old cluster and are not saved. kubectl's last-applied annotation would
/// also contain a copy of a Secret's keys.
const TRANSIENT: [&str; 6] = [
    "kubectl.kubernetes.io/",
    "kapp.k14s.io/",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/",
    GROUP,
];

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Object {
    api_version: String,
    pub(super) kind: String,
    pub(super) metadata: ObjectMeta,
    #[serde(flatten)]
    pub(super) content: Map<String, Value>,
}

impl Object {
    pub(super) fn name(&self) -> &str {
        self.metadata.name.as_deref().unwrap_or_default()
    }

    /// Returns the object's reference for kubectl, such as `secret/NAME`.
    pub(super) fn resource(&self) -> String {
        let group = self.api_version.split_once('/').map_or_default(|(group, _)| format!(".{group}"));
        format!("{}{group}/{}", self.kind.to_lowercase(), self.name())
    }

    pub(super) fn field(&self, name: &str) -> &Value {
        self.content.get(name).unwrap_or(&Value::Null)
    }

    pub(super) fn spec_mut(&mut self) -> &mut Value {
        self.content.entry("spec").or_insert(Value::Null)
    }

    pub(super) fn annotation(&self, name: &str) -> Option<&str> {
        self.metadata.annotations.as_ref()?.get(name).map(String::as_str)
    }

    pub(super) fn annotate(&mut self, name: &str, value: &str) {
        self.metadata.annotations.get_or_insert_default().insert(name.into(), value.into());
    }

    pub(super) fn set_suspension(&mut self, wanted: Option<Suspension>) {
        let spec = self.content.entry("spec").or_insert(Value::Null);
        suspension::set(spec, self.metadata.annotations.get_or_insert_default(), wanted);
    }

    /// Returns whether the operator generates the object, so that it need not be saved.
    pub(super) fn is_generated(&self) -> bool {
        self.kind != CLAIM
            && self.metadata.labels.as_ref().and_then(|all| all.get(MANAGED_BY)).is_some_and(|by| by == "mycelium")
    }

    /// Removes everything that ties the object to its cluster.
    pub(super) fn portable(mut self) -> Self {
        let ObjectMeta { name, namespace, labels, mut annotations, .. } = self.metadata;
        if let Some(annotations) = &mut annotations {
            annotations.retain(|name, _| !TRANSIENT.iter().any(|prefix| name.starts_with(prefix)));
        }
        self.metadata = ObjectMeta { name, namespace, labels, annotations, ..ObjectMeta::default() };
        self.content.remove("status");
        if let (CLAIM, Some(Value::Object(spec))) = (&*self.kind, self.content.get_mut("spec")) {
            spec.retain(|field, _| !["volumeName", "selector", "dataSource", "dataSourceRef"].contains(&&**field));
        }
        self
    }

    pub(super) fn live(&self, kubectl: &Kubectl) -> Result<Option<Self>> {
        kubectl.find(&self.resource())
    }

    pub(super) fn create(&self, kubectl: &Kubectl) -> Result<()> {
        kubectl.send(&["create", "--filename=-"], &json!(self)).map(drop)
    }

    /// Creates the object, or adds the missing entries to an existing Secret or ConfigMap. Existing values are never
    /// changed.
    pub(super) fn provide(&self, kubectl: &Kubectl) -> Result<()> {
        let Some(live) = self.live(kubectl)? else { return self.create(kubectl) };
        let mut missing = self.field("data").as_object().cloned().unwrap_or_default();
        missing.retain(|key, _| live.field("data")[key].is_null());
        if !missing.is_empty() {
            kubectl.send(
                &["patch", &self.resource(), "--type=merge", "--patch-file=/dev/stdin"],
                &json!({ "data": missing }),
            )?;
        }
        Ok(())
    }
}

/// Wraps objects in a `List`, so that `kubectl apply` also accepts the saved file.
pub(super) fn list(objects: &[Object]) -> Value {
    json!({ "apiVersion": "v1", "kind": "List", "items": objects })
}

/// Returns every Secret, ConfigMap, PVC and ServiceAccount that a spec or the chart values refer to, in the form
/// `secret/NAME`.
pub(super) fn references(value: &Value) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for item in value.as_array().into_iter().flatten() {
        found.extend(references(item));
    }
    for (field, value) in value.as_object().into_iter().flatten() {
        found.extend(references(value));
        let kind = match &**field {
            "secret" | "secretName" | "secretRef" | "secretKeyRef" | "imagePullSecrets" => "secret",
            _ if field.ends_with("SecretRef") || field.ends_with("Secret") => "secret",
            "configMap" | "configMapRef" | "configMapKeyRef" | "policyRef" | "caBundle" => "configmap",
            "claimName" | "claim" => "persistentvolumeclaim",
            "serviceAccountName" => "serviceaccount",
            _ => continue,
        };
        let items = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
        let names = items.iter().filter_map(|item| item.as_str().or(item["name"].as_str()));
        found.extend(names.filter(|name| !name.is_empty() && !name.contains('/')).map(|name| format!("{kind}/{name}")));
    }
    found
}

/// Returns the references without which a pod cannot start.
pub(super) fn required_references(template: &Value) -> BTreeSet<String> {
    fn without_optional(value: &Value) -> Value {
        match value {
            Value::Object(_) if value["optional"] == true => Value::Null,
            Value::Object(fields) => fields
                .iter()
                .filter(|(name, _)| *name != "imagePullSecrets")
                .map(|(name, field)| (name, without_optional(field)))
                .collect(),
            Value::Array(items) => items.iter().map(without_optional).collect(),
            _ => value.clone(),
        }
    }
    references(&without_optional(template))
}

/// Fetches objects in portable form, except those that the operator generates. Missing objects are skipped, because a
/// reference can be optional.
pub(super) fn fetch(kubectl: &Kubectl, references: &BTreeSet<String>) -> Result<Vec<Object>> {
    let found =
        references.iter().filter_map(|name| kubectl.find::<Object>(name).transpose()).collect::<Result<Vec<_>>>()?;
    Ok(found.into_iter().filter(|object| !object.is_generated()).map(Object::portable).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn optional_references_are_not_required() {
        let sources = json!([{ "secretRef": { "name": "a", "optional": true } }, { "secretRef": { "name": "b" } }]);
        let template = json!({ "imagePullSecrets": [{ "name": "c" }], "containers": [{ "envFrom": sources }] });
        assert_eq!(Vec::from_iter(required_references(&template)), ["secret/b"]);
    }

    #[test]
    fn references_of_templates_signers_networks_and_the_chart_are_found() {
        let spec = serde_saphyr::from_str(
            "hotkeySecretRef: { name: a }
signer: { policyRef: { name: b }, remote: { identitySecretRef: { name: c } } }
store: { tlsSecret: d }
endpointsSecret: { name: '' }
imagePullSecrets: [e, { name: f }]
containers: [{ envFrom: [{ secretRef: { name: g } }], env: [{ valueFrom: { configMapKeyRef: { name: h } } }] }]
volumes:
  - secret: { secretName: i }
  - projected: { sources: [{ secret: { name: j } }] }
  - persistentVolumeClaim: { claimName: k }",
        );
        assert_eq!(
            Vec::from_iter(references(&spec.unwrap())).join(" "),
            "configmap/b configmap/h persistentvolumeclaim/k secret/a secret/c secret/d secret/e secret/f secret/g secret/i secret/j"
        );
    }
}
