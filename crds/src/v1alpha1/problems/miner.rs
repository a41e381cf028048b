//! Why a miner that serves earns nothing. On the public chain, that is the usual case.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{AXON_UNREACHABLE, Health, NO_INCENTIVE, Problem, REQUESTS_TOO_LARGE};
use crate::v1alpha1::conditions::{SERVING, reason};
use crate::v1alpha1::{NeuronStatus, NodeStatus};

/// Validators ask at least once in this time, or the miner cannot expect weights from them. It has five epochs.
const RECENT: SignedDuration = SignedDuration::from_hours(6);
/// With so few paid miners, the subnet pays only its winners.
const WINNERS_MAX: u32 = 2;

fn is_recent(time: Option<&Time>, now: Timestamp) -> bool {
    time.is_some_and(|time| now.duration_since(time.0) < RECENT)
}

fn is_paid(neuron: &NeuronStatus) -> bool {
    !neuron.emission.chars().all(|digit| matches!(digit, '0' | '.'))
}

/// False for a miner that is paid without a server.
pub(super) fn needs_axon(node: &NodeStatus) -> bool {
    let has_no_server = node.condition(SERVING).is_some_and(|serving| serving.reason == reason::NEVER_LISTENED);
    !(has_no_server && node.neuron.as_ref().is_some_and(is_paid))
}

pub(super) fn too_large(node: &NodeStatus, now: Timestamp) -> Option<Problem> {
    let message = "the gate has refused a request in the name of a validator for its size: \
                   if the subnet sends large requests, raise axon.gate.maxBodyMiB";
    is_recent(node.requests.as_ref()?.last_too_large_time.as_ref(), now)
        .then(|| Problem::new(Health::Warning, REQUESTS_TOO_LARGE, message))
}

pub(super) fn no_incentive(node: &NodeStatus, now: Timestamp) -> Option<Problem> {
    let neuron = node.neuron.as_ref().filter(|neuron| !is_paid(neuron))?;
    let requests = node.requests.clone().unwrap_or_default();
    let has_answered = is_recent(requests.last_answer_time.as_ref(), now);
    let has_refused = is_recent(requests.last_refusal_time.as_ref(), now);
    let listens = node.condition(SERVING).is_some_and(|serving| serving.status == "True");
    if let Some(axon) = &neuron.axon
        && listens
        && requests.reachable == Some(false)
        && !(has_answered || has_refused)
    {
        let message = format!(
            "the miner earns nothing, and the operator cannot connect to its address {}: try that port from another network, \
             and check firewall, axon.address and axon.externalPort. A router without hairpin NAT fails this check too",
            axon.endpoint
        );
        return Some(Problem::new(Health::Warning, AXON_UNREACHABLE, message));
    }

    let cause = match neuron.paid_miners {
        _ if neuron.newly_registered => "its hotkey is new, and the first weights can take three epochs: wait".into(),
        _ if has_refused && !has_answered => {
            "its program refuses all validators: check its blacklist and its log".into()
        }
        Some(paid @ ..=WINNERS_MAX) => {
            format!("the subnet pays almost nobody (paid miners: {paid}): read its rules before you change anything")
        }
        _ if has_answered => "it answers validators, and they give it no weight: improve its answers".into(),
        _ if requests.counted => {
            "no request of a validator has reached it for hours: check its address on the chain, and the subnet's rules"
                .into()
        }
        _ if listens => "it gets no weight: its log shows whether requests reach it, and so would axon.gate".into(),
        _ => "it gets no weight: check its log".to_owned(),
    };
    Some(Problem::new(Health::Warning, NO_INCENTIVE, format!("the miner earns nothing, because {cause}")))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    fn miner(neuron: NeuronStatus, requests: &Value) -> NodeStatus {
        let serving =
            json!({ "type": SERVING, "status": "True", "reason": "", "message": "", "lastTransitionTime": NOW });
        let status = serde_json::from_value(json!({ "conditions": [serving], "requests": requests })).unwrap();
        NodeStatus { neuron: Some(neuron), ..status }
    }

    #[test]
    fn each_cause_of_an_unpaid_miner_has_its_sentence() {
        let axon = Some(crate::v1alpha1::AxonStatus::default());
        let unpaid = NeuronStatus { emission: "0".into(), paid_miners: Some(40), axon, ..NeuronStatus::default() };
        let answers = json!({ "counted": true, "lastAnswerTime": NOW, "reachable": false });
        for (neuron, requests, part) in [
            (NeuronStatus { newly_registered: true, ..unpaid.clone() }, &answers, "is new"),
            (NeuronStatus { paid_miners: Some(1), ..unpaid.clone() }, &answers, "almost nobody"),
            (unpaid.clone(), &answers, "improve its answers"),
            (unpaid.clone(), &json!({ "counted": true, "lastAnswerTime": NOW - RECENT }), "no request"),
            (unpaid.clone(), &json!({ "counted": true, "lastRefusalTime": NOW }), "refuses all"),
            (unpaid.clone(), &json!({ "reachable": false }), "cannot connect"),
            (unpaid.clone(), &json!({}), "axon.gate"),
        ] {
            let message = no_incentive(&miner(neuron, requests), NOW).unwrap().message;
            assert!(message.contains(part), "{part}: {message}");
        }
        let paid = NeuronStatus { emission: "0.001".into(), ..unpaid };
        assert_eq!(no_incentive(&miner(paid, &json!({ "reachable": false })), NOW), None);
    }
}
