//! Mycelium's Kubernetes custom resources.
//!
//! `make generate` writes the CRDs from the types in this crate. `kubectl explain` prints the doc comments of their
//! fields, so those comments are written for people who run validators and miners.

#![expect(unreachable_pub, reason = "the schema derive of kube emits private twins of our public structs")]
#![expect(clippy::duplicated_attributes, reason = "printer columns repeat their type")]

pub mod affinity;
mod json;
pub mod quantity;
pub mod redact;
pub mod v1alpha1;

pub use json::Json;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::ResourceExt as _;
use serde::ser::{Error as _, Serialize, Serializer};
use serde_json::Value;

/// Returns the name and the content of each CRD's YAML file. `crdgen` writes these files, and they are committed.
pub fn files() -> anyhow::Result<Vec<(String, String)>> {
    v1alpha1::crds().into_iter().map(|crd| Ok((format!("{}.yaml", crd.name_any()), yaml(crd)?))).collect()
}

fn yaml(mut crd: CustomResourceDefinition) -> anyhow::Result<String> {
    // `helm uninstall` must not delete the CRDs, because that deletes every Validator and Miner of the cluster.
    crd.annotations_mut().insert("helm.sh/resource-policy".into(), "keep".into());
    // The features of `serde_json` depend on the other crates in the build. They change the order of object keys and
    // the form of numbers, and the output must not depend on them.
    let mut crd = serde_json::to_value(crd)?;
    crd.sort_all_objects();
    let text = serde_saphyr::to_string(&Plain(&crd))?;
    Ok(format!("# Generated from crds/src by `make generate`. Do not edit.\n{text}"))
}

/// A JSON value whose numbers are written as YAML numbers, whatever the features of `serde_json` are.
struct Plain<'a>(&'a Value);

impl Serialize for Plain<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Number(number) => match (number.as_i64(), number.as_f64()) {
                (Some(integer), _) => serializer.serialize_i64(integer),
                (None, Some(float)) => serializer.serialize_f64(float),
                (None, None) => Err(S::Error::custom(format!("`{number}` cannot be written as a YAML number"))),
            },
            Value::Array(items) => serializer.collect_seq(items.iter().map(Plain)),
            Value::Object(fields) => serializer.collect_map(fields.iter().map(|(name, value)| (name, Plain(value)))),
            plain => plain.serialize(serializer),
        }
    }
}
