//! All that the lifecycle reads besides the history.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use sidecar_util::{Metagraph, Neuron};

use super::deadline;
use crate::model::revision::Refusal;
use crate::model::workload::Workload;
use crate::probes::chains::ChainState;
use crate::probes::registries::Checks;
use crate::probes::sidecars::PollResult;
use crate::rollout::decide::DisruptionReason;

#[derive(Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
pub(crate) struct Facts<'a> {
    pub(crate) workload: &'a Workload,
    pub(crate) now: Timestamp,
    /// The pod that the spec asks for, without updates. `None` if the spec cannot be applied.
    pub(crate) asked: Option<&'a Pod>,
    pub(crate) pod: Option<&'a Pod>,
    /// Whether another pod could follow the running one.
    pub(crate) may_replace: bool,
    /// Why the pod must be replaced, whatever its revision is.
    pub(crate) repair: Option<DisruptionReason>,
    /// Whether the pod waits for its machine, or is failing over.
    pub(crate) is_lost: bool,
    /// The machine on which the program has run last, if its pod has moved and it has not run since.
    pub(crate) moved_from: Option<&'a String>,
    /// Whether the node has settings that the sidecar reads from a ConfigMap.
    pub(crate) needs_settings: bool,
    /// The pod that pulls the next images.
    pub(crate) download: Option<&'a Pod>,
    /// The result of the last dry run of the next pod.
    pub(crate) refusal: Option<&'a Refusal>,
    pub(crate) chain: &'a ChainState,
    pub(crate) neuron: Option<&'a Neuron>,
    /// Whether calls wait for the rate limit of the endpoint.
    pub(crate) is_endpoint_slow: bool,
    pub(crate) sidecar: &'a PollResult,
    pub(crate) registry: &'a Checks,
    /// The entries whose retry the user has asked for in the way of 328bdb4.
    pub(crate) retried: &'a [u32],
    /// The shared changes that the next pod may have. Only known while there is no pod.
    pub(crate) cleared_changes: Option<&'a BTreeSet<String>>,
}

impl<'a> Facts<'a> {
    /// The pod, unless it is terminating.
    pub(super) fn live(&self) -> Option<&'a Pod> {
        self.pod.filter(|pod| pod.metadata.deletion_timestamp.is_none())
    }

    /// The last metagraph, also if the chain cannot be read now.
    pub(super) fn metagraph(&self) -> Option<&'a Metagraph> {
        self.chain.metagraph.as_deref()
    }

    pub(super) fn block(&self) -> u64 {
        self.metagraph().map_or(0, |metagraph| metagraph.block)
    }

    /// The blocks of some epochs. 0 until the chain was read.
    pub(super) fn epochs(&self, epochs: u64) -> u64 {
        epochs.saturating_mul(self.metagraph().map_or(0, deadline::min_interval))
    }

    /// `watchdog.retries`, with its default.
    pub(super) fn retries(&self) -> bool {
        self.workload.spec.watchdog.retries.unwrap_or(true)
    }

    /// `watchdog.copyFiles`, with its default.
    pub(super) fn copies_files(&self) -> bool {
        self.workload.spec.watchdog.copy_files.unwrap_or(true)
    }

    /// Whether the user has asked for something with this annotation.
    pub(super) fn is_requested(&self, annotation: &str) -> bool {
        self.live().is_some_and(|pod| pod.annotations().contains_key(annotation))
    }

    /// `None` once the time has come.
    pub(super) fn until(&self, time: Timestamp) -> Option<Duration> {
        Duration::try_from(time.duration_since(self.now)).ok().filter(|left| !left.is_zero())
    }
}
