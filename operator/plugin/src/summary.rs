//! One node in one row: what `status`, `why` and the dashboard show. It needs nothing but the resource.

use crds::v1alpha1::conditions::{READY, reason};
use jiff::Timestamp;
use serde::Serialize;

use crate::node::Node;

/// Block time of the public chain.
const BLOCK_SECONDS: i64 = 12;

/// How urgent a node is, the worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Health {
    /// The node earns nothing, or soon will.
    Failing,
    /// The node works, but somebody should look at it.
    Warning,
    /// The owner has suspended the node.
    Suspended,
    Ok,
}

/// The first problem of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Problem {
    /// A name in `CamelCase`, for programs.
    pub(crate) reason: String,
    pub(crate) message: String,
}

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
}

impl Summary {
    pub(crate) fn of(node: &Node, now: Timestamp) -> Self {
        let status = &node.status;
        let validator = status.neuron.as_ref().filter(|_| node.is_validator());
        let age = validator.and_then(|neuron| neuron.last_weights_time.as_ref());
        let age = age.map(|time| (now.as_second() - time.0.as_second()).max(0));
        let cutoff = validator.and_then(|neuron| i64::try_from(neuron.activity_cutoff_blocks?).ok());
        let ready = node.condition(READY).filter(|ready| ready.status != "True");
        let problem = ready.map(|ready| Problem { reason: ready.reason.clone(), message: ready.message.clone() });
        Self {
            namespace: node.namespace().into(),
            kind: node.kind.clone(),
            name: node.name().into(),
            netuid: status.netuid,
            uid: status.neuron.as_ref().map(|neuron| neuron.uid),
            health: match &problem {
                None => Health::Ok,
                Some(problem) if problem.reason == reason::SUSPENDED => Health::Suspended,
                Some(_) => Health::Failing,
            },
            weights_age_seconds: age.map(i64::unsigned_abs),
            cutoff_seconds: cutoff.zip(age).map(|(blocks, age)| blocks.saturating_mul(BLOCK_SECONDS) - age),
            vtrust: validator.map(|neuron| neuron.vtrust.clone()),
            active_replica: status.replicas.iter().find(|one| one.role == "active").map(|one| one.replica),
            machine: status.pod.as_ref().and_then(|pod| pod.node.clone()),
            problem,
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
