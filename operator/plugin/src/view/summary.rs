//! Summarises a workload in one row for `status`, `why` and the dashboard, using only the resource itself.

use crds::v1alpha1::Phase;
use jiff::Timestamp;
use serde::Serialize;

use crate::cluster::workload::Workload;
use crate::output;
use crate::view::problems::{self, BLOCK_SECONDS, Health, Problem};

/// The state of a workload.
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
    pub(crate) vtrust: Option<f64>,
    /// Time since a miner last answered a validator. Only known if the requests pass through the sidecar's axon gate.
    pub(crate) answer_age_seconds: Option<u64>,
    /// Whether the axon gate counts a miner's requests.
    pub(crate) counts_requests: bool,
    /// The miner's rank among the paid miners. `paid_miners` is their number.
    pub(crate) rank: Option<u32>,
    pub(crate) paid_miners: Option<u32>,
    /// Daily earnings at the rate of the last epoch.
    pub(crate) alpha_per_day: Option<f64>,
    pub(crate) tao_per_day: Option<f64>,
    /// Time until the neuron's immunity from deregistration ends, as of the last status.
    pub(crate) immunity_seconds: Option<u64>,
    pub(crate) replaced_after_registrations: Option<u32>,
    /// How safe the UID is from deregistration: the remaining immunity, such as `immune 5h20m`, the number of
    /// registrations until the neuron is replaced, such as `12 registrations`, or `not at risk`.
    pub(crate) uid_safety: Option<String>,
    /// Number of the replica that runs the program. Absent without standbys.
    pub(crate) active_replica: Option<u8>,
    /// Kubernetes node that runs the program.
    pub(crate) machine: Option<String>,
    pub(crate) problem: Option<Problem>,
    pub(crate) phase: Option<Phase>,
    /// Number of the running revision in the workload's history.
    pub(crate) revision: Option<u32>,
    /// The image of the running revision's first container.
    pub(crate) image: Option<String>,
    /// How long a newer release has been waiting.
    pub(crate) update_waiting_seconds: Option<u64>,
    /// Daily earnings at this time yesterday, averaged over the nearby epochs.
    pub(crate) alpha_per_day_yesterday: Option<f64>,
    /// The relative change in daily earnings since yesterday, where 0.1 means 10% more.
    pub(crate) change: Option<f64>,
    /// The number of times that the program has restarted since yesterday.
    pub(crate) restarts: Option<u32>,
    /// Time since the program last started.
    pub(crate) uptime_seconds: Option<u64>,
}

impl Summary {
    pub(crate) fn of(workload: &Workload, now: Timestamp) -> Self {
        let status = &workload.status;
        let validator = status.neuron.as_ref().filter(|_| workload.is_validator());
        let age = validator.and_then(|neuron| problems::weights_age(neuron, now));
        let seconds = |blocks: u64| i64::try_from(blocks.checked_mul(BLOCK_SECONDS)?).ok();
        let cutoff_seconds = || Some(seconds(validator?.activity_cutoff_blocks?)? - seconds(age?.1)?);
        let problems = problems::of(workload, now);
        let running = status.history.iter().find(|entry| Some(entry.revision) == status.revision);
        // The first pod has no revision until it works.
        let recorded_image = running.and_then(|entry| entry.images.first().cloned());
        let waiting = status.updates.as_ref().and_then(|updates| updates.available_since.as_ref());
        let neuron = status.neuron.as_ref();
        let answer = status.requests.as_ref().and_then(|requests| requests.last_answer_time.as_ref());
        let immune_blocks = neuron.and_then(|neuron| neuron.immune_until_block?.checked_sub(neuron.block));
        let immunity_seconds = immune_blocks.map(|blocks| blocks.saturating_mul(BLOCK_SECONDS));
        let replaced_after_registrations = neuron.and_then(|neuron| neuron.replaced_after_registrations);
        let alpha_per_day = neuron.and_then(|neuron| neuron.alpha_per_day.as_ref()?.parse::<f64>().ok());
        let week = status.epochs();
        let yesterday = week.yesterday(now, |epoch| Some(epoch.alpha_per_day));
        let started = status.pod.as_ref().and_then(|_| status.week.as_ref()?.pod.as_ref()?.started_time.as_ref());
        Self {
            alpha_per_day_yesterday: yesterday,
            change: yesterday.filter(|amount| *amount > 0.0).map(|amount| alpha_per_day.unwrap_or(0.0) / amount - 1.0),
            restarts: status.week.as_ref().map(|_| week.restarts(now)),
            uptime_seconds: started.map(|time| output::seconds_since(time.0, now)),
            answer_age_seconds: answer.map(|time| output::seconds_since(time.0, now)),
            counts_requests: status.requests.as_ref().is_some_and(|requests| requests.counted),
            rank: neuron.and_then(|neuron| neuron.rank),
            paid_miners: neuron.and_then(|neuron| neuron.paid_miners),
            alpha_per_day,
            tao_per_day: neuron.and_then(|neuron| neuron.tao_per_day.as_ref()?.parse().ok()),
            immunity_seconds,
            replaced_after_registrations,
            uid_safety: neuron.map(|_| uid_safety(immunity_seconds, replaced_after_registrations)),
            phase: status.phase,
            revision: status.revision,
            image: recorded_image.or_else(|| status.pod.as_ref()?.image.clone()),
            update_waiting_seconds: waiting.map(|since| output::seconds_since(since.0, now)),
            namespace: workload.namespace().into(),
            kind: workload.kind.clone(),
            name: workload.name().into(),
            netuid: status.netuid,
            uid: status.neuron.as_ref().map(|neuron| neuron.uid),
            health: problems::health(&problems),
            weights_age_seconds: age.map(|(seconds, _)| seconds),
            cutoff_seconds: cutoff_seconds(),
            vtrust: validator.and_then(|neuron| neuron.vtrust.parse().ok()),
            active_replica: status.replicas.iter().find(|one| one.role == "active").map(|one| one.replica),
            machine: status.pod.as_ref().and_then(|pod| pod.node.clone()),
            problem: problems.into_iter().next(),
        }
    }

    pub(crate) fn is_miner(&self) -> bool {
        self.kind == "Miner"
    }

    /// Summarises several workloads, worst first.
    pub(crate) fn of_all(workloads: &[Workload], now: Timestamp) -> Vec<Self> {
        let mut rows: Vec<Self> = workloads.iter().map(|workload| Self::of(workload, now)).collect();
        rows.sort_by_cached_key(|row| {
            // Do not sort healthy rows by their cutoff, so that they keep their order when they set weights.
            let urgency = if row.health == Health::Ok { None } else { row.cutoff_seconds };
            (row.health, urgency, row.netuid, row.namespace.clone(), row.name.clone())
        });
        rows
    }
}

fn uid_safety(immunity_seconds: Option<u64>, registrations: Option<u32>) -> String {
    // If there are few other neurons, the chain also deregisters immune neurons.
    let is_near = registrations.is_some_and(|count| count < problems::PRUNING_NEAR);
    match (immunity_seconds, registrations) {
        (Some(seconds), _) if !is_near => format!("immune {}", output::duration(seconds)),
        (_, Some(1)) => "1 registration".into(),
        (_, Some(count)) => format!("{count} registrations"),
        (_, None) => "not at risk".into(),
    }
}
