//! The last pod of a node that worked, and the one that did not work after it.
//!
//! The operator needs both after the working pod is gone, and after its own restart. A ConfigMap is enough: a pod's template can
//! be read by everybody who can read its Validator or Miner.

use std::collections::BTreeMap;

use crds::v1alpha1::Proof;
use k8s_openapi::api::core::v1::{ConfigMap, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::ResourceExt as _;
use serde_json::json;

use super::lease::{self, LeaseAccess};
use super::owned_meta;
use super::pod::Revision;
use crate::model::images::{self, Images};
use crate::model::labels;
use crate::model::node::{NodeKey, NodeObject};

const POD: &str = "pod.json";
// Records of earlier releases lack these two.
const IMAGES: &str = "images.json";
const PROOF: &str = "proof";
const FAILED: &str = "failed";
const WHY: &str = "why";

/// Content of the ConfigMap.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct LastGood {
    pub(crate) pod: Pod,
    /// What the tags of the pod stood for.
    pub(crate) images: Images,
    pub(crate) proof: Proof,
    pub(crate) failure: Option<Failure>,
}

/// A pod that did not work in time.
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

/// Name of the ConfigMap with the working pod before the last one. Only a request to undo a change reads it.
pub(crate) fn previous_name(key: &NodeKey) -> String {
    format!("{}-previous", key.object_name())
}

/// What the cache keeps of a record without a failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Proven {
    revision: Revision,
    images: Images,
    proof: Proof,
}

impl Proven {
    pub(crate) fn of(config_map: &ConfigMap) -> Option<Self> {
        let LastGood { pod, images, proof, failure } = LastGood::parse(config_map)?;
        failure.is_none().then(|| Self { revision: Revision::of(&pod), images, proof })
    }

    /// The record, if this is the pod on it.
    pub(crate) fn with(self, live: &Pod) -> Option<LastGood> {
        let Self { revision, images, proof } = self;
        let record = LastGood { pod: live.clone(), images, proof, failure: None };
        (revision == Revision::of(live) && record.is_of(live)).then_some(record)
    }
}

impl LastGood {
    /// Reads the ConfigMap of this very node; one of an earlier node with the same name says nothing. A restored one has no owner.
    pub(crate) fn read(node: &NodeObject, config_map: &ConfigMap) -> Option<Self> {
        let is_ours = config_map.owner_references().iter().all(|owner| owner.uid == node.uid);
        Self::parse(config_map).filter(|_| is_ours)
    }

    fn parse(config_map: &ConfigMap) -> Option<Self> {
        let data = config_map.data.as_ref()?;
        let images = data.get(IMAGES).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
        let proof = serde_json::from_value(json!(data.get(PROOF))).unwrap_or_default();
        let failure = data
            .get(FAILED)
            .map(|revision| Failure { revision: revision.clone(), why: data.get(WHY).cloned().unwrap_or_default() });
        Some(Self { pod: serde_json::from_str(data.get(POD)?).ok()?, images, proof, failure })
    }

    pub(crate) fn config_map(&self, node: &NodeObject) -> ConfigMap {
        let mut data = BTreeMap::from([
            (POD.to_owned(), json!(self.pod).to_string()),
            (IMAGES.to_owned(), json!(self.images).to_string()),
            (PROOF.to_owned(), json!(self.proof).as_str().unwrap_or_default().to_owned()),
        ]);
        if let Some(failure) = &self.failure {
            data.insert(FAILED.into(), failure.revision.clone());
            data.insert(WHY.into(), failure.why.clone());
        }
        ConfigMap { metadata: owned_meta(node, name(&node.key)), data: Some(data), ..ConfigMap::default() }
    }

    pub(crate) fn as_previous(&self, node: &NodeObject) -> ConfigMap {
        let record = Self { failure: None, ..self.clone() };
        ConfigMap { metadata: owned_meta(node, previous_name(&node.key)), ..record.config_map(node) }
    }

    /// Whether a running pod is the one on record, with the same images.
    pub(crate) fn is_of(&self, live: &Pod) -> bool {
        Revision::of(&self.pod) == Revision::of(live) && !images::have_moved(&self.images, live)
    }

    /// Whether a running pod is the one that failed.
    pub(crate) fn has_failed(&self, live: &Pod) -> bool {
        !self.is_of(live)
            && self.failure.as_ref().is_some_and(|failure| failure.revision == Revision::of(live).to_string())
    }

    /// Whether the pod that failed differs from the working one only in the image behind a tag.
    pub(crate) fn tag_has_failed(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.revision == Revision::of(&self.pod).to_string())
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
        (Revision::of(&self.pod).asked == asked && !self.tag_has_failed()).then(|| shared.to_owned())
    }

    /// The working pod once more, with its images, and with the metadata and the Lease that the node has now.
    pub(crate) fn pod_again(&self, now: &Pod, lease: LeaseAccess<'_>) -> Pod {
        let mut annotations = self.pod.annotations().clone();
        let version = now.annotations().get(labels::CONFIG_VERSION);
        annotations.extend(version.map(|version| (labels::CONFIG_VERSION.to_owned(), version.clone())));
        let metadata = ObjectMeta { annotations: Some(annotations), ..now.metadata.clone() };
        let mut pod = Pod { metadata, ..self.pod.clone() };
        images::pin(&mut pod, &self.images);
        lease::assign(&mut pod, lease);
        pod
    }
}
