//! Detects cases in which the user must not be advised to register the hotkey, because registering costs TAO. Pure.

use crds::v1alpha1::conditions::reason;
use sidecar_util::Hotkey;
use sidecar_util::http::HotkeySwapped;

use super::Verdict;
use crate::workload::observe::Observed;

/// Returns the `Registered` condition if the netuid has been reassigned to another subnet.
pub(super) fn subnet_replaced(observed: &Observed) -> Option<Verdict> {
    let problem = observed.chain.problem.as_ref()?;
    if problem.reason != reason::SUBNET_REPLACED {
        return None;
    }
    Some(Verdict::no(problem.reason, problem.message.clone()))
}

/// Returns the `Registered` condition for a hotkey without a neuron, if the sidecar reports that the hotkey was swapped
/// or has not yet seen it lose its uid.
pub(super) fn hotkey_swapped(observed: &Observed, hotkey: Option<Hotkey>) -> Option<Verdict> {
    let sidecar = observed.sidecar.body()?;
    if Some(sidecar.hotkey) != hotkey {
        return None;
    }

    if let Some(successor) = sidecar.chain.hotkey_successor {
        return Some(Verdict::no(reason::HOTKEY_SWAPPED, HotkeySwapped { successor }.to_string()));
    }
    if sidecar.neuron.is_some() {
        let message = "the hotkey has lost its uid: wait until the sidecar has checked whether the hotkey was swapped";
        return Some(Verdict::no(reason::NOT_REGISTERED, message));
    }
    None
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::registered;
    use super::*;
    use crate::fixtures::{hotkey, metagraph, observed, status_body, validator};
    use crate::probes::chains::Problem;
    use crate::probes::sidecars::PollResult;

    #[test]
    fn registration_is_advised_only_for_the_own_subnet_and_a_hotkey_without_a_successor() {
        let advice = |sidecar, problem| {
            let mut observed = Observed { sidecar: PollResult::Status(Arc::new(sidecar)), ..observed() };
            observed.chain.problem = problem;
            let verdict = registered(&validator(|_| {}), &observed, None);
            (verdict.message.contains("register the hotkey"), verdict)
        };
        assert!(advice(status_body(), None).0);

        let (register, verdict) =
            advice(status_body(), Some(Problem { reason: "SubnetReplaced", message: "other".into() }));
        assert_eq!((register, &*verdict.reason), (false, "SubnetReplaced"));

        let mut sidecar = status_body();
        sidecar.neuron = metagraph(&[(1, 1000)]).neurons.pop();
        assert!(!advice(sidecar.clone(), None).0);
        (sidecar.neuron, sidecar.chain.hotkey_successor) = (None, Some(hotkey(2)));
        let (register, verdict) = advice(sidecar, None);
        assert_eq!((register, &*verdict.reason), (false, "HotkeySwapped"));
        assert!(verdict.message.contains(&hotkey(2).to_string()), "{}", verdict.message);
    }
}
