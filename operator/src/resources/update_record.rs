//! What `spec.updates` has decided for a node. The spec is never rewritten, and a restore from a backup drops the status, so this
//! is a ConfigMap.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ConfigMap;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::owned_meta;
use crate::model::node::{NodeKey, NodeObject};

/// The name has the version of the format.
const FILE: &str = "updates.v1.json";

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct UpdateRecord {
    /// The update that the pod has, or gets.
    pub(crate) update: Option<Update>,
    /// The newest image of the registry, and the time since which it has waited.
    pub(crate) seen: Option<(String, Timestamp)>,
    /// Oldest first.
    pub(crate) failed: Vec<FailedUpdate>,
}

/// An image in place of the one in the template. It ends when the user names another image there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Update {
    pub(crate) template: String,
    /// With tag and digest.
    pub(crate) image: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FailedUpdate {
    pub(crate) image: String,
    pub(crate) why: String,
    /// Only if the image never ran, because it could not be pulled.
    pub(crate) retry_at: Option<Timestamp>,
}

/// Name of the ConfigMap.
pub(crate) fn name(key: &NodeKey) -> String {
    format!("{}-updates", key.object_name())
}

impl UpdateRecord {
    pub(crate) fn read(config_map: &ConfigMap) -> Option<Self> {
        serde_json::from_str(config_map.data.as_ref()?.get(FILE)?).ok()
    }

    pub(crate) fn config_map(&self, node: &NodeObject) -> ConfigMap {
        let data = BTreeMap::from([(FILE.to_owned(), format!("{:#}", json!(self)))]);
        ConfigMap { metadata: owned_meta(node, name(&node.key)), data: Some(data), ..ConfigMap::default() }
    }
}
