//! Explains why a running miner loses requests or earns nothing. On mainnet, most miners earn nothing.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{AXON_UNREACHABLE, FULL_BURN, Health, NO_INCENTIVE, Problem, REQUESTS_LOST, REQUESTS_TOO_LARGE};
use crate::v1alpha1::conditions::{SERVING, reason};
use crate::v1alpha1::requests::{Fate, explain_result};
use crate::v1alpha1::week::FallCause;
use crate::v1alpha1::{NeuronStatus, WorkloadStatus};

/// A miner that validators have not queried within this time (five epochs) cannot expect weights from them.
const RECENT: SignedDuration = SignedDuration::from_hours(6);
/// A subnet that pays at most this many miners is treated as winner-takes-all.
const WINNERS_MAX: u32 = 2;

fn is_recent(time: Option<&Time>, now: Timestamp) -> bool {
    time.is_some_and(|time| now.duration_since(time.0) < RECENT)
}

pub(super) fn is_paid(neuron: &NeuronStatus) -> bool {
    !neuron.emission.chars().all(|digit| matches!(digit, '0' | '.'))
}

/// Returns whether the miner needs an axon. It does not if it earns emissions without ever having opened its port.
pub(super) fn needs_axon(workload: &WorkloadStatus) -> bool {
    let has_no_server = workload.condition(SERVING).is_some_and(|serving| serving.reason == reason::NEVER_LISTENED);
    !(has_no_server && workload.neuron.as_ref().is_some_and(is_paid))
}

pub(super) fn too_large(workload: &WorkloadStatus, now: Timestamp) -> Option<Problem> {
    let message = "the axon gate rejected an oversized request that claimed to come from a validator: \
        if the subnet sends large requests, raise axon.gate.maxBodyMiB";
    is_recent(workload.requests.as_ref()?.last_too_large_time.as_ref(), now)
        .then(|| Problem::new(Health::Warning, REQUESTS_TOO_LARGE, message))
}

fn listens(workload: &WorkloadStatus) -> bool {
    workload.condition(SERVING).is_some_and(|serving| serving.status == "True")
}

pub(super) fn lost_requests(workload: &WorkloadStatus) -> Option<Problem> {
    let loss = workload.requests.as_ref()?.loss.as_ref()?;
    let state = match loss.usual {
        // `Ready` has that problem already.
        _ if loss.answered.part == 0 && !listens(workload) => return None,
        _ if loss.answered.part == 0 => {
            format!("has answered none of the last {} requests from validators", loss.answered.total)
        }
        Some(usual) => format!(
            "answers {:.0}% of requests from validators, down from {:.0}%",
            loss.answered.ratio() * 100.0,
            usual.ratio() * 100.0
        ),
        None => format!("answers {:.0}% of requests from validators", loss.answered.ratio() * 100.0),
    };
    let message = format!(
        "the miner {state}, mostly because {}: check its log and whether it runs the latest release",
        explain_result(&loss.cause)
    );
    Some(Problem::new(Health::Warning, REQUESTS_LOST, message).with_cause(&loss.cause))
}

pub(super) fn unserved_stake(workload: &WorkloadStatus) -> Option<Problem> {
    let unserved = workload.requests.as_ref()?.unserved_stake.as_ref()?;
    let message = format!(
        "the miner does not answer validators that hold {}% of the stake that queries it, because {}: check its blacklist and its log",
        unserved.percent,
        explain_result(&unserved.cause)
    );
    // Otherwise `Ready` has that problem already.
    listens(workload).then(|| Problem::new(Health::Warning, REQUESTS_LOST, message).with_cause(&unserved.cause))
}

pub(super) fn unreachable(workload: &WorkloadStatus, now: Timestamp) -> Option<Problem> {
    let (neuron, requests) = (workload.neuron.as_ref()?, workload.requests.as_ref()?);
    let is_asked = requests.since(now - RECENT).answered().total > 0
        || is_recent(requests.last_answer_time.as_ref(), now)
        || is_recent(requests.last_refusal_time.as_ref(), now);
    // Without the gate, pay is the only sign that requests arrive.
    let is_paid_unseen = is_paid(neuron) && !requests.counted;
    if requests.reachable != Some(false) || !listens(workload) || is_asked || is_paid_unseen {
        return None;
    }
    let sign = if is_paid(neuron) { "receives no requests" } else { "earns nothing" };
    let message = format!(
        "the miner {sign}, and the operator cannot connect to its address {}: try that port from another network, \
         and check the firewall, axon.address and axon.externalPort. \
         A router without hairpin NAT fails this check too",
        neuron.axon.as_ref()?.endpoint
    );
    Some(Problem::new(Health::Warning, AXON_UNREACHABLE, message))
}

pub(super) fn no_incentive(workload: &WorkloadStatus, now: Timestamp) -> Option<Problem> {
    let neuron = workload.neuron.as_ref().filter(|neuron| !is_paid(neuron))?;
    if unreachable(workload, now).is_some() {
        return None;
    }
    let requests = workload.requests.clone().unwrap_or_default();
    let has_answered = is_recent(requests.last_answer_time.as_ref(), now);
    let has_refused = is_recent(requests.last_refusal_time.as_ref(), now);
    let recent = requests.since(now - RECENT);
    let burn: f64 = neuron.subnet_burn.as_ref().and_then(|burn| burn.parse().ok()).unwrap_or(0.0);
    let (cause, text) = match (neuron.paid_miners, recent.main_result(Fate::RefusedByGate)) {
        _ if neuron.newly_registered => {
            ("New", "its hotkey is new, and the first weights can take three epochs: wait".into())
        }
        _ if has_refused && !has_answered => {
            ("Refuses", "it refuses all validators: check its blacklist and its log".into())
        }
        _ if requests.loss.is_some()
            || requests.unserved_stake.is_some()
            || (!has_answered && recent.with_fate(Fate::Failed) > 0) =>
        {
            ("Losses", "it fails to answer requests from validators: check its log".into())
        }
        _ if burn >= FULL_BURN => {
            let text =
                format!("the subnet burns {:.0}% of the miners' emission, which affects all miners", burn * 100.0);
            (FallCause::Burn.name(), text)
        }
        (Some(paid @ ..=WINNERS_MAX), refusal) if has_answered || refusal.is_none() => {
            let text = format!(
                "the subnet pays almost nobody (paid miners: {paid}): read its rules before you change anything"
            );
            (if has_answered || !requests.counted { "NoWeight" } else { "NotAsked" }, text)
        }
        _ if has_answered => {
            ("NoWeight", "it answers validators, but they give it no weight: improve its answers".into())
        }
        // Strangers come and go, so this is the same cause as silence.
        (_, Some(refusal)) => {
            let text = format!(
                "the axon gate has refused every request, mostly because {}. Unrelated traffic can cause this, \
                 but if the subnet uses its own signature scheme, remove axon.gate",
                explain_result(refusal)
            );
            ("NotAsked", text)
        }
        _ if requests.counted => {
            let text = "it has not received a request from a validator recently: check its address on the chain, and the subnet's rules";
            ("NotAsked", text.into())
        }
        _ if listens(workload) => (
            "NoWeight",
            "validators give it no weight: to see whether requests reach it, check its log or enable axon.gate".into(),
        ),
        _ => ("NoWeight", "validators give it no weight: check its log".to_owned()),
    };
    Some(
        Problem::new(Health::Warning, NO_INCENTIVE, format!("the miner earns nothing, because {text}"))
            .with_cause(cause),
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn miner(neuron: NeuronStatus, requests: &Value) -> WorkloadStatus {
        let serving =
            json!({ "type": SERVING, "status": "True", "reason": "", "message": "", "lastTransitionTime": NOW });
        let status = serde_json::from_value(json!({ "conditions": [serving], "requests": requests })).unwrap();
        WorkloadStatus { neuron: Some(neuron), ..status }
    }

    #[test]
    fn each_cause_of_an_unpaid_miner_has_its_sentence() {
        let axon = Some(crate::v1alpha1::AxonStatus::default());
        let unpaid = NeuronStatus { emission: "0".into(), paid_miners: Some(40), axon, ..NeuronStatus::default() };
        let answers = json!({ "counted": true, "lastAnswerTime": NOW, "reachable": false });
        for (neuron, requests, part) in [
            (NeuronStatus { newly_registered: true, ..unpaid.clone() }, &answers, "is new"),
            (NeuronStatus { paid_miners: Some(1), ..unpaid.clone() }, &answers, "almost nobody"),
            (NeuronStatus { subnet_burn: Some("1.0000".into()), ..unpaid.clone() }, &answers, "burns 100%"),
            (unpaid.clone(), &answers, "improve its answers"),
            (unpaid.clone(), &json!({ "counted": true, "lastAnswerTime": NOW - RECENT }), "not received a request"),
            (unpaid.clone(), &json!({ "counted": true, "lastRefusalTime": NOW }), "refuses all"),
            (unpaid.clone(), &json!({ "counted": true, "results": "0,gate_missing_headers=142;" }), "remove axon.gate"),
            (unpaid.clone(), &json!({}), "axon.gate"),
        ] {
            let message = no_incentive(&miner(neuron, requests), NOW).unwrap().message;
            assert!(message.contains(part), "{part}: {message}");
        }
    }

    #[test]
    fn unreachable_miner_without_requests_has_a_problem_also_while_it_is_paid() {
        let axon = Some(crate::v1alpha1::AxonStatus::default());
        for (emission, requests, has_problem) in [
            ("0", json!({ "reachable": false }), true),
            ("0.001", json!({ "reachable": false }), false),
            ("0.001", json!({ "reachable": false, "counted": true }), true),
            ("0.001", json!({ "reachable": false, "counted": true, "lastAnswerTime": NOW }), false),
            ("0.001", json!({ "reachable": true, "counted": true }), false),
        ] {
            let workload =
                miner(NeuronStatus { emission: emission.into(), axon: axon.clone(), ..<_>::default() }, &requests);
            assert_eq!(unreachable(&workload, NOW).is_some(), has_problem, "{emission} {requests}");
            assert_eq!(no_incentive(&workload, NOW), None);
        }
    }
}
