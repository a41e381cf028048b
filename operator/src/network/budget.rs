//! Computes the `EndpointSufficient` condition, without I/O.
//!
//! The operator's chain reads wait in the same queue as those of the sidecars and the subnet's code, so their duration
//! indicates the load on the endpoint.

use std::time::Duration;

use crds::v1alpha1::conditions::ENDPOINT_SUFFICIENT;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

use crate::model::conditions::Verdict;
use crate::probes::chains::ChainState;

/// Reason: calls are slow, or are rejected by the endpoint's rate limit.
const BUDGET_SHORT: &str = "BudgetShort";

/// Duration of a chain read at which `EndpointSufficient` becomes false. The gateway's `budget_short` metric uses the
/// same threshold.
const SLOW: Duration = Duration::from_secs(10);
/// Maximum duration of a chain read for `EndpointSufficient` to become true again. It is well below `SLOW`, which
/// prevents flapping.
const FAST: Duration = Duration::from_secs(2);

pub(super) fn endpoint_sufficient(chain: &ChainState, before: &[Condition]) -> Verdict {
    let on_record = before.iter().find(|condition| condition.type_ == ENDPOINT_SUFFICIENT).map(Verdict::on_record);
    let is_refused = chain.problem.as_ref().is_some_and(|problem| problem.reason == "RateLimited");
    if is_refused {
        let message = "calls are delayed by the endpoint's rate limit, \
            so metagraphs are stale and the subnet's code can time out: run your own subtensor node, \
            or use an endpoint with a higher limit";
        return Verdict::no(BUDGET_SHORT, message);
    }
    match (chain.refresh_time, on_record) {
        (Some(took), _) if took >= SLOW => {
            let message = "reading the chain takes 10 seconds or more, so metagraphs are stale and the subnet's code \
                can time out: check with `kubectl mycelium top` whether the server is overloaded, and otherwise run \
                your own subtensor node or use a faster endpoint";
            Verdict::no(BUDGET_SHORT, message)
        }
        (None, on_record) => on_record.unwrap_or_else(|| Verdict::unknown("the chain has not been read yet")),
        (Some(took), Some(short)) if took > FAST && short.reason == BUDGET_SHORT => short,
        (Some(_), _) => Verdict::yes("the endpoint answers in time"),
    }
}

#[cfg(test)]
mod tests {
    use sidecar_metagraph::{ChainProblem, ChainView};

    use super::*;
    use crate::model::conditions::conditions;

    #[test]
    fn slow_read_turns_the_condition_false_until_a_fast_one() {
        let mut before = Vec::new();
        let statuses = [None, Some(5), Some(10), Some(5), None, Some(1)].map(|seconds| {
            let chain = ChainState { refresh_time: seconds.map(Duration::from_secs), ..ChainState::default() };
            let verdict = endpoint_sufficient(&chain, &before);
            assert!(!verdict.message.contains("rate limit"), "a slow read does not show its cause");
            before = conditions(&before, [(ENDPOINT_SUFFICIENT, verdict.clone())], None, jiff::Timestamp::MIN);
            verdict.status
        });
        assert_eq!(statuses, ["Unknown", "True", "False", "False", "False", "True"]);
    }

    #[test]
    fn refusals_turn_the_condition_false() {
        let problem = ChainProblem::RateLimited { endpoint: "wss://host".into() };
        let chain = ChainState::from(&ChainView { problem: Some(problem), ..ChainView::default() });
        assert_eq!(endpoint_sufficient(&chain, &[]).reason, BUDGET_SHORT);
    }
}
