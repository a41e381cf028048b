//! Problems that the operator detects in a workload's history of the last week.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{DISK_FILLING, EARNINGS_FELL, Health, LOW_EPOCHS, Problem, VTRUST_LOW, miner};
use crate::v1alpha1::WorkloadStatus;
use crate::v1alpha1::conditions::{WEIGHTS_CURRENT, reason};
use crate::v1alpha1::week::four_digits;

fn minute(time: &Time) -> String {
    time.0.strftime("%Y-%m-%d %H:%M UTC").to_string()
}

pub(super) fn low_vtrust(workload: &WorkloadStatus) -> Option<Problem> {
    let low = workload.week.as_ref()?.low_vtrust.as_ref().filter(|low| low.epochs >= LOW_EPOCHS)?;
    let message = format!(
        "since {}, its weights have disagreed with the consensus, which lowers its dividends: its vtrust is {}, \
         while the other validators' median is {}",
        minute(&low.since),
        workload.neuron.as_ref()?.vtrust,
        low.others
    );
    Some(Problem::new(Health::Warning, VTRUST_LOW, message))
}

pub(super) fn earnings_fell(workload: &WorkloadStatus, is_validator: bool) -> Option<Problem> {
    let fall = workload.week.as_ref()?.earnings_fall.as_ref()?;
    // Expired weights earn nothing. `WeightsStale` reports that, with the right fix.
    if workload.condition(WEIGHTS_CURRENT).is_some_and(|condition| condition.reason == reason::WEIGHTS_STALE) {
        return None;
    }
    // `NoIncentive` has the cause for a miner that earns nothing.
    let neuron = workload.neuron.as_ref().filter(|neuron| is_validator || miner::is_paid(neuron))?;
    let alpha_per_day = neuron.alpha_per_day.as_ref()?.parse().ok().filter(|alpha| fall.applies_to(*alpha))?;
    let message = format!(
        "since {}, its {} have fallen from {} to {} alpha a day{}",
        minute(&fall.since),
        if is_validator { "dividends" } else { "earnings" },
        fall.usual_alpha_per_day,
        four_digits(alpha_per_day),
        fall.explanation.as_ref().map_or_default(|text| format!(", because {text}"))
    );
    let cause = fall.cause.map(|cause| cause.name().into());
    Some(Problem { cause, ..Problem::new(Health::Warning, EARNINGS_FELL, message) })
}

pub(super) fn disk_filling(workload: &WorkloadStatus) -> Option<Problem> {
    if !workload.week.as_ref()?.disk_filling {
        return None;
    }
    let kube_node = workload.pod.as_ref().and_then(|pod| pod.node.as_deref()).unwrap_or("its Kubernetes node");
    let message = format!(
        "the disk that holds its volume on {kube_node} is almost full, or will be within a day: \
         free some space before writes fail or Kubernetes evicts the pods"
    );
    Some(Problem::new(Health::Warning, DISK_FILLING, message))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::v1alpha1::NeuronStatus;
    use crate::v1alpha1::week::WeekStatus;

    #[test]
    fn expired_weights_are_not_reported_again_as_a_fall() {
        let time = "2027-01-01T00:00:00Z";
        let fall = serde_json::from_value(json!({"since": time, "usualAlphaPerDay": "100"})).unwrap();
        let mut workload = WorkloadStatus {
            neuron: Some(NeuronStatus { alpha_per_day: Some("0".into()), ..NeuronStatus::default() }),
            week: Some(WeekStatus { earnings_fall: Some(fall), ..WeekStatus::default() }),
            ..WorkloadStatus::default()
        };
        assert!(earnings_fell(&workload, true).is_some());
        let stale = json!({"type": WEIGHTS_CURRENT, "status": "False", "reason": reason::WEIGHTS_STALE, "message": "", "lastTransitionTime": time});
        workload.conditions.push(serde_json::from_value(stale).unwrap());
        assert!(earnings_fell(&workload, true).is_none());
    }
}
