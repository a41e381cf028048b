//! Tests which Lease a pod and its Role get.

use super::*;
use crate::lifecycle::history::Entry;

fn of_subnet() -> String {
    lease::name(GENESIS, Some(NetUid(1)), &hotkey(1))
}

/// Returns a pod that uses the Lease of no subnet.
fn with_other_lease(workload: &Workload) -> Pod {
    let mut pod = running(workload, &observed());
    lease::assign(&mut pod, &lease::name(GENESIS, None, &hotkey(1)));
    pod
}

/// Returns the Lease name in the sidecar's `--lease` flag.
fn lease_of(pod: &Pod) -> String {
    let args = pod.spec.as_ref().unwrap().init_containers.as_ref().unwrap()[0].args.iter().flatten();
    args.filter_map(|arg| arg.strip_prefix("--lease=default/")).collect()
}

/// Returns the Lease that the planned Role names, and whether the sidecar may update it.
fn granted(steps: &[Step]) -> Option<(String, bool)> {
    steps.iter().find_map(|step| {
        let Step::Role(role) = step else { return None };
        let right = &role.rules.as_ref().unwrap()[0];
        Some((right.resource_names.as_ref().unwrap().concat(), right.verbs.contains(&"update".into())))
    })
}

#[test]
fn a_pod_with_another_lease_keeps_its_role_until_it_is_replaced() {
    let workload = validator(|_| {});
    let all = steps(&workload, &Observed { pod: Some(with_other_lease(&workload)), ..observed() });
    assert_eq!(kinds(&all), ["service account", "role binding", "service", "claim", "replace pod"]);
    let Some(Step::Disrupt(disruption)) = all.last() else { panic!("{all:?}") };
    let DisruptionMethod::ReplacePod { pod, .. } = &disruption.method else { panic!("{disruption:?}") };
    assert_eq!((disruption.reason, lease_of(pod)), (DisruptionReason::Repair, of_subnet()));
}

#[test]
fn a_pod_with_a_mounted_wallet_stays_without_a_lease() {
    let workload = validator(|value| value["spec"]["wallet"] = json!({ "mode": "Mounted" }));
    let all = steps(&workload, &Observed { pod: Some(with_other_lease(&workload).facts().read()), ..observed() });
    assert!(!all.iter().any(|step| step.phase() == ApplyPhase::Pod), "{:?}", kinds(&all));
}

#[test]
fn a_rolled_back_pod_gets_the_lease_that_its_role_names() {
    let bad = validator(|value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("typo"));
    let failure = Entry {
        revision: Revision::of(&with_other_lease(&bad)),
        outcome: crds::v1alpha1::Outcome::Final,
        ..Entry::default()
    };
    let working = Some(Working { pod: with_other_lease(&validator(|_| {})).into(), ..Working::default() });
    let known = Observed { history: History { entries: vec![failure], working, ..History::default() }, ..observed() };
    let pod = running(&bad, &known);
    assert_eq!(pod.spec.as_ref().unwrap().containers[0].image.as_deref(), Some("example/validator:1"));
    assert_eq!(lease_of(&pod), of_subnet());
    let all = steps(&bad, &Observed { pod: Some(pod), ..known });
    assert_eq!((kinds(&all), granted(&all)), (LASTING.to_vec(), Some((of_subnet(), true))));
}

#[test]
fn an_edited_annotation_gives_no_right_to_another_lease() {
    let workload = validator(|_| {});
    let mut pod = running(&workload, &observed());
    pod.annotations_mut().insert(labels::LEASE.into(), "mycelium-operator".into());
    assert_eq!(granted(&steps(&workload, &Observed { pod: Some(pod), ..observed() })), None);
}
