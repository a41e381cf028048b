//! One node in one row: what `status`, `why` and the dashboard show. It needs nothing but the resource.

use jiff::Timestamp;
use serde::Serialize;

use crate::node::Node;
use crate::output;
use crate::problems::{self, BLOCK_SECONDS, Health, Problem};

/// The state of a node.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    pub(crate) namespace: String,
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) netuid: Option<u16>,
    pub(crate) uid: Option<u16>,
    pub(crate) health: Health,
    /// Time since the last weights.
    pub(crate) weights_age_seconds: Option<u64>,
    /// Time until the chain ignores the last weights. Negative if it already does.
    pub(crate) cutoff_seconds: Option<i64>,
    pub(crate) vtrust: Option<String>,
    /// Number of the replica that runs the program. Absent without standbys.
    pub(crate) active_replica: Option<u8>,
    /// Kubernetes node that runs the program.
    pub(crate) machine: Option<String>,
    pub(crate) problem: Option<Problem>,
    pub(crate) phase: Option<String>,
    /// Number of the running revision, and the image of its first container.
    pub(crate) revision: Option<u32>,
    pub(crate) image: Option<String>,
    /// Time for which a newer release has waited.
    pub(crate) update_waiting_seconds: Option<u64>,
}

impl Summary {
    pub(crate) fn of(node: &Node, now: Timestamp) -> Self {
        let status = &node.status;
        let validator = status.neuron.as_ref().filter(|_| node.is_validator());
        let age = validator.and_then(|neuron| problems::weights_age(neuron, now));
        let seconds = |blocks: u64| i64::try_from(blocks.checked_mul(BLOCK_SECONDS)?).ok();
        let cutoff_seconds = || Some(seconds(validator?.activity_cutoff_blocks?)? - seconds(age?.1)?);
        let problems = problems::of(node, now);
        let running = status.history.iter().find(|entry| Some(entry.revision) == status.revision);
        let waiting = status.updates.as_ref().and_then(|updates| updates.available_since.as_ref());
        Self {
            phase: status.phase.clone(),
            revision: status.revision,
            image: running.and_then(|entry| entry.images.first().cloned()),
            update_waiting_seconds: waiting.map(|since| output::seconds_since(since.0, now)),
            namespace: node.namespace().into(),
            kind: node.kind.clone(),
            name: node.name().into(),
            netuid: status.netuid,
            uid: status.neuron.as_ref().map(|neuron| neuron.uid),
            health: problems::health(&problems),
            weights_age_seconds: age.map(|(seconds, _)| seconds),
            cutoff_seconds: cutoff_seconds(),
            vtrust: validator.map(|neuron| neuron.vtrust.clone()),
            active_replica: status.replicas.iter().find(|one| one.role == "active").map(|one| one.replica),
            machine: status.pod.as_ref().and_then(|pod| pod.node.clone()),
            problem: problems.into_iter().next(),
        }
    }

    /// The nodes with the worst one first.
    pub(crate) fn of_all(nodes: &[Node], now: Timestamp) -> Vec<Self> {
        let mut rows: Vec<Self> = nodes.iter().map(|node| Self::of(node, now)).collect();
        rows.sort_by_cached_key(|row| {
            // Healthy rows keep their places, whichever has set weights last.
            let urgency = if row.health == Health::Ok { None } else { row.cutoff_seconds };
            (row.health, urgency, row.netuid, row.namespace.clone(), row.name.clone())
        });
        rows
    }
}
