//! The last pod of a node that worked, and the one that did not work after it.
//!
//! The operator needs both after the working pod is gone, and after its own restart. A ConfigMap is enough: a pod's template can
//! be read by everybody who can read its Validator or Miner.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use serde_json::json;

use super::lease::{self, LeaseAccess};
use super::owned_meta;
use super::pod::Revision;
use crate::model::labels;
use crate::model::node::{NodeKey, NodeObject};

const POD: &str = "pod.json";
const FAILED: &str = "failed";
const WHY: &str = "why";

/// Content of the ConfigMap.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct LastGood {
    pub(crate) pod: Pod,
    pub(crate) failure: Option<Failure>,
}

/// A pod that did not become ready in time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) revision: String,
    pub(crate) why: String,
}

impl Failure {
    /// The part of the revision that comes from the node's own spec.
    fn asked(&self) -> &str {
        self.revision.split(' ').next().unwrap_or_default()
    }
}

/// Name of the ConfigMap.
pub(crate) fn name(key: &NodeKey) -> String {
    format!("{}-last-good", key.object_name())
}

/// The revision that a ConfigMap records as working, if no later one has failed.
pub(crate) fn proven(config_map: &ConfigMap) -> Option<String> {
    let data = config_map.data.as_ref().filter(|data| !data.contains_key(FAILED))?;
    Some(Revision::of(&serde_json::from_str(data.get(POD)?).ok()?).to_string())
}

impl LastGood {
    /// Reads the ConfigMap of this very node; one of an earlier node with the same name says nothing. A restored one has no owner.
    pub(crate) fn read(node: &NodeObject, config_map: &ConfigMap) -> Option<Self> {
        let is_ours = config_map.owner_references().iter().all(|owner| owner.uid == node.uid);
        let data = config_map.data.as_ref().filter(|_| is_ours)?;
        let failure = data
            .get(FAILED)
            .map(|revision| Failure { revision: revision.clone(), why: data.get(WHY).cloned().unwrap_or_default() });
        Some(Self { pod: serde_json::from_str(data.get(POD)?).ok()?, failure })
    }

    pub(crate) fn config_map(&self, node: &NodeObject) -> ConfigMap {
        let mut data = BTreeMap::from([(POD.to_owned(), json!(self.pod).to_string())]);
        if let Some(failure) = &self.failure {
            data.insert(FAILED.into(), failure.revision.clone());
            data.insert(WHY.into(), failure.why.clone());
        }
        ConfigMap { metadata: owned_meta(node, name(&node.key)), data: Some(data), ..ConfigMap::default() }
    }

    /// The failure of this pod, if it is the one that failed. After an edit of the node that failed, the next change of the Network or
    /// of the operator is no reason to try the edit again.
    pub(crate) fn failure_of(&self, pod: &Pod) -> Option<&Failure> {
        let (failure, revision) = (self.failure.as_ref()?, Revision::of(pod));
        let is_same = match self.shared_failure() {
            Some(shared) => shared == revision.shared() && failure.asked() == revision.asked,
            None => failure.asked() == revision.asked,
        };
        is_same.then_some(failure)
    }

    /// The part of the failed pod that the node shares with others, unless the node's own spec was changed, too.
    pub(crate) fn shared_failure(&self) -> Option<String> {
        let (asked, shared) = self.failure.as_ref()?.revision.split_once(' ')?;
        (Revision::of(&self.pod).asked == asked).then(|| shared.to_owned())
    }

    /// The working pod once more, with the metadata and the Lease that the node has now.
    pub(crate) fn pod_again(&self, now: &Pod, lease: LeaseAccess<'_>) -> Pod {
        let mut annotations = self.pod.annotations().clone();
        let version = now.annotations().get(labels::CONFIG_VERSION);
        annotations.extend(version.map(|version| (labels::CONFIG_VERSION.to_owned(), version.clone())));
        let metadata = ObjectMeta { annotations: Some(annotations), ..now.metadata.clone() };
        let mut pod = Pod { metadata, ..self.pod.clone() };
        lease::assign(&mut pod, lease);
        pod
    }
}
