//! The inputs of the lifecycle, apart from the history.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use sidecar_util::http::SubmissionsStatus;
use sidecar_util::{Metagraph, Neuron};

use super::deadline;
use crate::model::kube_node::KubeNode;
use crate::model::revision::Refusal;
use crate::model::workload::Workload;
use crate::probes::chains::ChainState;
use crate::probes::registries::Checks;
use crate::probes::sidecars::PollResult;
use crate::resources::claim;
use crate::rollout::decide::DisruptionReason;

#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub(crate) workload: &'a Workload,
    pub(crate) now: Timestamp,
    /// The pod that the spec asks for, without updates. `None` if the spec cannot be applied.
    pub(crate) asked: Option<&'a Pod>,
    /// The workload's pod. `None` if it is a placeholder, or a hold replaces it with one.
    pub(crate) pod: Option<&'a Pod>,
    /// Whether the running pod may be deleted, because the operator would be able to create a replacement.
    pub(crate) may_replace: bool,
    /// Why the pod must be replaced regardless of its revision.
    pub(crate) repair: Option<DisruptionReason>,
    /// Whether the pod is waiting for its Kubernetes node to come back, or is failing over.
    pub(crate) is_lost: bool,
    /// The pod's Kubernetes node. Until the pod is scheduled, this is the one that last mounted its volumes.
    pub(crate) kube_node: Option<&'a KubeNode>,
    /// The Kubernetes node on which the program last ran, if the pod has moved and the program has not run since.
    pub(crate) moved_from: Option<&'a String>,
    /// The pod that pulls the next images.
    pub(crate) download: Option<&'a Pod>,
    /// The API server's rejection of the next pod in the last dry run, if any.
    pub(crate) refusal: Option<&'a Refusal>,
    pub(crate) chain: &'a ChainState,
    pub(crate) neuron: Option<&'a Neuron>,
    /// Whether calls are being delayed by the chain endpoint's rate limit.
    pub(crate) is_endpoint_slow: bool,
    pub(crate) sidecar: &'a PollResult,
    pub(crate) registry: &'a Checks,
    /// The new Network settings and sidecar images that the next pod is allowed to use, because they have worked on
    /// another workload. `None` while a pod exists, because this only matters when one is created.
    pub(crate) cleared_changes: Option<&'a BTreeSet<String>>,
}

impl<'a> Facts<'a> {
    /// Returns the pod, unless it is terminating.
    pub(super) fn live(&self) -> Option<&'a Pod> {
        self.pod.filter(|pod| pod.metadata.deletion_timestamp.is_none())
    }

    /// Returns the last known metagraph, even if the chain is currently unreadable.
    pub(super) fn metagraph(&self) -> Option<&'a Metagraph> {
        self.chain.metagraph.as_deref()
    }

    /// Returns what the sidecar reports about the transactions that it has sent.
    pub(super) fn submissions(&self) -> Option<&'a SubmissionsStatus> {
        self.sidecar.body()?.submissions.as_ref()
    }

    /// Returns the block of the last weights or weight commit that the sidecar has sent.
    pub(super) fn weights_block(&self) -> Option<u64> {
        self.submissions()?.weights_block
    }

    /// Returns the block of the last known metagraph, or 0 until the chain has been read.
    pub(super) fn block(&self) -> u64 {
        self.metagraph().map_or(0, |metagraph| metagraph.block)
    }

    /// Converts epochs to blocks. Returns 0 until the chain has been read.
    pub(super) fn epochs(&self, epochs: u64) -> u64 {
        epochs.saturating_mul(self.metagraph().map_or(0, deadline::min_interval))
    }

    /// Returns whether failed revisions are retried automatically (`watchdog.retries`, true by default).
    pub(super) fn retries(&self) -> bool {
        self.workload.spec.watchdog.retries.unwrap_or(true)
    }

    /// Returns whether the program's files are copied before an update (`watchdog.copyFiles`, true by default).
    pub(super) fn copies_files(&self) -> bool {
        self.workload.spec.watchdog.copy_files.unwrap_or(true)
    }

    /// Returns whether the running pod has a volume for its data, so that a restart keeps its scores.
    pub(super) fn keeps_data(&self) -> bool {
        let mut own = self.workload.spec.template.spec.read().volumes.into_iter().flatten();
        self.pod.and_then(claim::mounted_by_program).is_some() || own.any(|one| one.persistent_volume_claim.is_some())
    }

    /// Returns whether the user has made a request, such as a restart, by putting `annotation` on the running pod.
    pub(super) fn is_requested(&self, annotation: &str) -> bool {
        self.live().is_some_and(|pod| pod.annotations().contains_key(annotation))
    }

    /// Returns the time left until `time`, or `None` once it has been reached.
    pub(super) fn until(&self, time: Timestamp) -> Option<Duration> {
        if time <= self.now {
            return None;
        }
        Some(time.duration_since(self.now).unsigned_abs())
    }
}
