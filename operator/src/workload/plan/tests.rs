use std::collections::BTreeMap;
use std::sync::Arc;

use crds::v1alpha1::ReservationHolder;
use k8s_openapi::api::core::v1::{Container, LocalObjectReference, Pod, PodStatus};
use kube::ResourceExt as _;
use serde_json::{Value, json};
use sidecar_util::NetUid;
use sidecar_util::http::StatusBody;

use super::*;
use crate::cluster::caches::Cached as _;
use crate::fixtures::{GENESIS, bad_hotkey_file, hotkey, observed, status_body, validator};
use crate::lifecycle::history::{History, Working};
use crate::model::labels;
use crate::model::revision::Revision;
use crate::model::workload::WorkloadResource as _;
use crate::probes::sidecars::PollResult;
use crate::resources::pod::DefaultImage;
use crate::resources::{claim, lease, reservation, service, variables};
use crate::workload::observe::FileCause;
use crate::workload::step::ApplyPhase;

mod cannot_start;
mod capabilities;
mod expiry;
mod files;
mod isolation;
mod leases;
mod mechanisms;
mod programs;
mod records;
mod requests;
mod restarts;
mod restored;
mod rollbacks;
mod scores;
mod source;
mod state_version;
mod trial;
mod unsupported;
mod updates;

const IMAGE: &str = "example/sidecar:1";

/// The steps for the objects that a validator has besides its pod.
const LASTING: [&str; 6] = ["service account", "role", "role binding", "lease", "service", "claim"];

fn kinds(steps: &[Step]) -> Vec<&'static str> {
    let kind = |step: &Step| match step {
        Step::Release { .. } => "release",
        Step::Reserve(_) => "reserve",
        Step::ServiceAccount(_) => "service account",
        Step::Role(_) => "role",
        Step::RoleBinding(_) => "role binding",
        Step::Lease(_) => "lease",
        Step::Service(_) => "service",
        Step::Claim(_) => "claim",
        Step::Settings(_) => "settings",
        Step::Variables(_) => "variables",
        Step::FailOver { .. } => "fail over",
        Step::Activate(_) => "activate",
        Step::RemovePod { .. } => "remove pod",
        Step::PatchNamedPod(..) => "patch named pod",
        Step::PullImages(..) => "pull images",
        Step::PatchClaim(..) => "patch claim",
        Step::Download(_) => "download",
        Step::Fallback(_) => "fallback",
        Step::CreatePod(_) => "create pod",
        Step::PatchPod(_) => "patch pod",
        Step::DeletePod(_) => "delete pod",
        Step::Disrupt(disruption) => match disruption.method {
            DisruptionMethod::ReplacePod { .. } => "replace pod",
            DisruptionMethod::RestartSidecar(_) => "restart sidecar",
            DisruptionMethod::StopPod => "stop pod",
            DisruptionMethod::StopStandby(_) => "stop standby",
        },
        Step::Record(_) => "remember",
        Step::DeleteService(_) => "delete service",
    };
    steps.iter().map(kind).collect()
}

fn steps(workload: &Workload, observed: &Observed) -> Vec<Step> {
    plan(workload, observed, &image(IMAGE), now()).steps
}

fn now() -> Timestamp {
    Timestamp::from_second(100_000).unwrap()
}

fn image(name: &str) -> DefaultImage {
    DefaultImage { name: name.to_owned(), pull_secrets: Vec::new() }
}

/// Returns the pod that the operator would create, with the status of a running pod.
fn running(workload: &Workload, observed: &Observed) -> Pod {
    let made = steps(workload, observed).into_iter().find_map(|step| match step {
        Step::CreatePod(pod) => Some(*pod),
        _ => None,
    });
    let mut pod = made.expect("there is no pod, so one is made");
    let (phase, pod_ip) = (Some("Running".into()), Some("10.0.0.1".into()));
    pod.status = Some(PodStatus { phase, pod_ip, ..PodStatus::default() });
    pod
}

fn invalid(workload: &Workload, observed: &Observed) -> (&'static str, String) {
    match blocked_reason(workload, observed) {
        Some(BlockedReason::Invalid { reason, message }) => (reason, message),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_free_hotkey_is_reserved_on_its_subnet_before_anything_else() {
    let observed = Observed { reservation: Reservation::Free, ..observed() };
    let steps = steps(&validator(|_| {}), &observed);
    let [Step::Reserve(reservation)] = steps.as_slice() else { panic!("{steps:?}") };
    assert_eq!(reservation.spec.holder.uid, "validator-uid");
    assert_eq!(reservation.spec.netuid, Some(1));
    assert_eq!((reservation.spec.genesis_hash.as_str(), &reservation.spec.hotkey), (GENESIS, &hotkey(1).to_string()));
}

#[test]
fn a_new_validator_gets_an_identity_a_lease_a_service_a_volume_and_a_pod() {
    let steps = steps(&validator(|_| {}), &observed());
    assert_eq!(kinds(&steps), [&LASTING[..], &["create pod"]].concat());
}

#[test]
fn pod_may_only_use_the_lease_of_its_hotkey_and_read_its_own_log() {
    let check = |workload: Workload, account: &str| {
        let steps = steps(&workload, &observed());
        let (mut role, mut binding, mut lease, mut pod) = (None, None, None, None);
        for step in steps {
            match step {
                Step::Role(made) => role = Some(made),
                Step::RoleBinding(made) => binding = Some(made),
                Step::Lease(made) => lease = Some(made),
                Step::CreatePod(made) => pod = Some(made),
                _ => {}
            }
        }
        let (role, binding, lease, pod) = (role.unwrap(), binding.unwrap(), lease.unwrap(), pod.unwrap());
        let name = lease.name_any();
        assert_eq!(lease.labels()[labels::HOTKEY], hotkey(1).to_string());
        assert_eq!(lease.spec, None, "its content is the sidecar's");
        assert_eq!(
            serde_json::to_value(role.rules).unwrap(),
            json!([{
                "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "resourceNames": [name],
                "verbs": ["get", "update"],
            }, {
                "apiGroups": [""], "resources": ["pods/log"], "resourceNames": [pod.name_any()], "verbs": ["get"],
            }])
        );
        assert_eq!((&*binding.role_ref.kind, &binding.role_ref.name), ("Role", role.metadata.name.as_ref().unwrap()));
        let subjects = serde_json::to_value(binding.subjects).unwrap();
        assert_eq!(subjects, json!([{ "kind": "ServiceAccount", "name": account, "namespace": "default" }]));
        let spec = pod.spec.unwrap();
        assert_eq!(spec.service_account_name.as_deref(), Some(account));
        let args = spec.init_containers.unwrap().remove(0).args.unwrap();
        assert!(args.contains(&format!("--lease=default/{name}")), "{args:?}");
    };
    check(validator(|_| {}), "validator-v1");
    check(validator(|value| value["spec"]["template"]["spec"]["serviceAccountName"] = json!("mine")), "mine");
    check(miner(), "miner-m1");
}

#[test]
fn each_hotkey_on_each_subnet_of_each_chain_has_a_lease_of_its_own() {
    let of = |genesis: &str, netuid: u16, number: u8| lease::name(genesis, Some(NetUid(netuid)), &hotkey(number));
    for other in [of(GENESIS, 1, 2), of(GENESIS, 2, 1), of("0x02", 1, 1)] {
        assert_ne!(of(GENESIS, 1, 1), other);
    }
}

#[test]
fn a_pod_as_asked_for_is_left_alone() {
    let workload = validator(|_| {});
    let observed = Observed { pod: Some(running(&workload, &observed())), ..observed() };
    assert_eq!(kinds(&steps(&workload, &observed)), LASTING);
}

#[test]
fn the_sidecar_comes_first_and_alone_has_key_state_and_token() {
    let workload = validator(|value| {
        value["spec"]["template"]["spec"]["initContainers"] = json!([{ "name": "setup", "image": "example/setup:1" }]);
    });
    let pod = running(&workload, &observed());
    let spec = pod.spec.unwrap();
    let init = spec.init_containers.unwrap();
    assert_eq!(init.iter().map(|container| container.name.as_str()).collect::<Vec<_>>(), ["sidecar", "setup"]);
    assert_eq!(init[0].restart_policy.as_deref(), Some("Always"));
    let mounts = |container: &Container| -> Vec<String> {
        container.volume_mounts.iter().flatten().map(|mount| mount.name.clone()).collect()
    };
    let all = [
        "mycelium-config",
        "mycelium-hotkey",
        "mycelium-socket",
        "mycelium-state",
        "mycelium-api",
        "mycelium-settings",
    ];
    assert_eq!(mounts(&init[0]), all);
    assert_eq!(mounts(&spec.containers[0]), ["mycelium-socket"]);
    assert_eq!(spec.automount_service_account_token, Some(false));
}

#[test]
fn a_log_shipper_beside_the_validator_cannot_sign() {
    let pod = |named: Option<Value>| {
        let workload = validator(|value| {
            let template = &mut value["spec"]["template"]["spec"];
            template["initContainers"] = json!([{ "name": "setup", "image": "example/setup:1" }]);
            template["containers"].as_array_mut().unwrap().push(json!({ "name": "logs", "image": "example/logs:1" }));
            if let Some(names) = named {
                value["spec"]["sidecar"]["containers"] = names;
            }
        });
        running(&workload, &observed()).spec.unwrap()
    };
    let with_socket = |spec: &k8s_openapi::api::core::v1::PodSpec| -> Vec<String> {
        let containers = spec.init_containers.iter().flatten().skip(1).chain(&spec.containers);
        let mounts = |container: &Container| {
            let mounts = container.volume_mounts.iter().flatten().filter(|mount| mount.name == "mycelium-socket");
            mounts.inspect(|mount| assert_eq!(mount.read_only, Some(true), "the socket can be replaced")).count() > 0
        };
        containers.filter(|container| mounts(container)).map(|container| container.name.clone()).collect()
    };
    let first = pod(None).containers[0].name.clone();
    assert_eq!(with_socket(&pod(None)), [first]);
    assert_eq!(with_socket(&pod(Some(json!(["setup", "logs"])))), ["setup", "logs"]);
    assert!(with_socket(&pod(Some(json!([])))).is_empty());

    let variable = |spec: &k8s_openapi::api::core::v1::PodSpec, container: &str, name: &str| {
        let mut all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
        let of_container = all.find(|one| one.name == container).unwrap().env.iter().flatten();
        of_container.filter(|variable| variable.name == name).find_map(|variable| variable.value.clone())
    };
    let spec = pod(Some(json!(["setup", "logs"])));
    assert_eq!(variable(&spec, "setup", "MYCELIUM_SOCKET").as_deref(), Some("/run/mycelium/sidecar.sock"));
    let own = Some("/run/mycelium/containers/logs.sock");
    assert_eq!(variable(&spec, "logs", "MYCELIUM_SOCKET").as_deref(), own);
    assert_eq!(variable(&spec, "sidecar", "MYCELIUM_CONTAINER_SOCKETS").as_deref(), own);
}

#[test]
fn a_changed_spec_deletes_the_pod_and_makes_the_new_one_only_when_it_is_gone() {
    let before = validator(|_| {});
    let workload =
        validator(|value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("example/validator:2"));
    let mut pod = running(&before, &observed());
    let with = |pod: &Pod| Observed { pod: Some(pod.clone()), ..observed() };
    assert_eq!(kinds(&steps(&workload, &with(&pod))).last(), Some(&"replace pod"));
    pod.metadata.deletion_timestamp =
        Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(jiff::Timestamp::UNIX_EPOCH));
    assert_eq!(kinds(&steps(&workload, &with(&pod))).last(), Some(&"claim"), "waits for the old pod to be gone");
}

#[test]
fn a_changed_sidecar_image_patches_the_sidecar_in_place() {
    let workload = validator(|_| {});
    let observed = Observed { pod: Some(running(&workload, &observed())), ..observed() };
    let steps = plan(&workload, &observed, &image("example/sidecar:2"), now()).steps;
    let Some(Step::Disrupt(disruption)) = steps.last() else { panic!("{steps:?}") };
    let patch = json!({
        "metadata": { "annotations": { labels::SIDECAR_IMAGE: "example/sidecar:2", labels::SIDECAR_CHANGED: now().to_string() } },
        "spec": { "initContainers": [{ "name": "sidecar", "image": "example/sidecar:2" }] },
    });
    assert_eq!(
        (disruption.reason, &disruption.method),
        (DisruptionReason::Upgrade, &DisruptionMethod::RestartSidecar(patch))
    );
}

#[test]
fn an_edit_is_told_from_a_change_that_concerns_many_workloads() {
    let why = |workload: &Workload, changed: Observed| {
        let pod = Some(running(&validator(|_| {}), &observed()));
        let all = steps(workload, &Observed { pod, ..changed });
        let Some(Step::Disrupt(disruption)) = all.last() else { panic!("{all:?}") };
        (disruption.reason, matches!(disruption.method, DisruptionMethod::ReplacePod { .. }))
    };
    let resources = json!({ "limits": { "memory": "1Gi" } });
    let edited = validator(|value| value["spec"]["sidecar"]["resources"] = resources.clone());
    assert_eq!(why(&edited, observed()), (DisruptionReason::Edit, true));
    let mut network = crate::fixtures::network();
    network.spec.sidecar.resources = serde_json::from_value(resources).unwrap();
    let changed = Observed { network: Some(std::sync::Arc::new(network)), ..observed() };
    assert_eq!(why(&validator(|_| {}), changed), (DisruptionReason::Upgrade, true));
    let image = validator(|value| value["spec"]["sidecar"]["image"] = json!("mine:2"));
    assert_eq!(why(&image, observed()), (DisruptionReason::Edit, false));
}

#[test]
fn a_pod_that_waits_for_its_replacement_still_gets_the_network_file() {
    let pod = Some(running(&validator(|_| {}), &observed()));
    let workload = validator(|value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("a:2"));
    let all = steps(&workload, &Observed { pod, config_version: Some("c2".into()), ..observed() });
    let [.., Step::PatchPod(patch), Step::Disrupt(_)] = all.as_slice() else { panic!("{all:?}") };
    assert_eq!(*patch, json!({ "metadata": { "annotations": { labels::CONFIG_VERSION: "c2" } } }));
}

#[test]
fn changed_annotation_of_the_template_replaces_the_pod() {
    let with = |checksum: &str| {
        validator(|value| {
            value["spec"]["template"]["metadata"] = json!({ "annotations": { "checksum/config": checksum } });
        })
    };
    let last = |workload: &Workload, pod: &Pod| {
        kinds(&steps(workload, &Observed { pod: Some(pod.clone()), ..observed() })[LASTING.len()..])
    };
    let (plain, annotated) = (running(&validator(|_| {}), &observed()), running(&with("a"), &observed()));
    assert_eq!(last(&with("a"), &annotated), [""; 0]);
    for (workload, pod) in [(with("a"), &plain), (with("b"), &annotated), (validator(|_| {}), &annotated)] {
        assert_eq!(last(&workload, pod), ["replace pod"]);
    }
}

/// Gives a pod a status that has not changed for `seconds`.
fn aged(mut pod: Pod, seconds: i64, ready: bool, waiting: Option<&str>) -> Pod {
    let since = Timestamp::from_second(100_000 - seconds).unwrap().to_string();
    let status = if ready { "True" } else { "False" };
    let state = waiting.map(|reason| json!({ "waiting": { "reason": reason } }));
    pod.status = serde_json::from_value(json!({
        "phase": "Running",
        "conditions": [{ "type": "Ready", "status": status, "lastTransitionTime": since }],
        "containerStatuses": [{ "name": "main", "ready": ready, "restartCount": 0, "image": "", "imageID": "", "state": state }],
    }))
    .unwrap();
    pod
}

#[test]
fn the_last_working_pod_returns_if_the_new_one_does_not_become_ready() {
    let (good, bad) = (
        validator(|_| {}),
        validator(|value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("typo")),
    );
    let remembered = |workload: &Workload, pod: Pod, history: Option<History>| {
        let observed = Observed { pod: Some(pod), history: history.unwrap_or_default(), ..observed() };
        steps(workload, &observed).into_iter().find_map(|step| match step {
            Step::Record(next) if next.event.is_some() || next.history.working != observed.history.working => {
                Some(next.history)
            }
            _ => None,
        })
    };
    let working = running(&good, &observed());
    assert_eq!(
        remembered(&good, aged(working.clone(), 59, true, None), None),
        None,
        "a pod that crashes is ready for moments"
    );
    let record = remembered(&good, aged(working, 60, true, None), None).unwrap();
    assert_eq!(record.entries[0].cause, None);

    let broken = running(&bad, &observed());
    let after = |seconds: i64, why: Option<&str>| {
        remembered(&bad, aged(broken.clone(), seconds, false, why), Some(record.clone()))
    };
    assert_eq!(after(59, Some("ImagePullBackOff")), None);
    assert_eq!(after(899, None), None, "a large model takes its time");
    assert!(after(900, None).is_some());
    assert_eq!(remembered(&bad, aged(broken.clone(), 900, false, None), None), None, "there is nothing to go back to");
    let record = after(60, Some("ImagePullBackOff")).unwrap();
    assert!(record.entries[1].cause.as_ref().unwrap().contains("`main`: ImagePullBackOff"), "{record:?}");

    let known = Observed { history: record.clone(), ..observed() };
    let replacing = plan(&bad, &Observed { pod: Some(broken), ..known.clone() }, &image(IMAGE), now());
    assert_eq!(kinds(&replacing.steps).last(), Some(&"replace pod"));
    let back = plan(&bad, &known, &image(IMAGE), now());
    let Some(Step::CreatePod(pod)) = back.steps.last() else { panic!("{back:?}") };
    assert_eq!(pod.spec.as_ref().unwrap().containers[0].image.as_deref(), Some("example/validator:1"));
    assert!(back.lifecycle.behind.unwrap().1.contains("kubectl mycelium retry"));
    let running = plan(&bad, &Observed { pod: Some((**pod).clone()), ..known.clone() }, &image(IMAGE), now());
    assert_eq!(kinds(&running.steps), LASTING, "the working pod is left alone");
    let upgraded =
        plan(&bad, &Observed { pod: Some((**pod).clone()), ..known.clone() }, &image("example/sidecar:2"), now());
    assert_eq!(
        kinds(&upgraded.steps)[LASTING.len()..],
        ["settings"],
        "an upgrade of the operator does not try the failed edit again"
    );
    let corrected = validator(|value| value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("right"));
    let next = plan(&corrected, &Observed { pod: Some((**pod).clone()), ..known }, &image(IMAGE), now());
    assert_eq!((kinds(&next.steps).last(), next.lifecycle.behind), (Some(&"replace pod"), None));
}

#[test]
fn what_failed_on_one_workload_is_known_only_if_others_share_it() {
    let failure = |image: &str| {
        let mut run = trial::Run::new(image, crds::v1alpha1::Proof::Ready, &json!({}));
        Arc::make_mut(run.observed.network.as_mut().unwrap()).spec.sidecar.image = Some("image:2".into());
        run.crash_next_pod(100);
        run.observed.history.shared_failure().map(|shared| shared.sidecar)
    };
    assert_eq!(failure("example/validator:1").as_deref(), Some("image:2"));
    assert_eq!(failure("example/validator:2"), None, "the user's own edit may be the reason");
}

#[test]
fn a_pod_whose_token_the_api_server_rejects_is_replaced() {
    let workload = validator(|_| {});
    let why = |account_at: i64, minutes: i64| {
        let at = |second| Timestamp::from_second(second).unwrap();
        let mut pod = running(&workload, &observed());
        pod.metadata.creation_timestamp = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(at(100)));
        let observed = Observed { pod: Some(pod), account_created: Some(at(account_at)), ..observed() };
        let now = Timestamp::from_second(account_at + minutes * 60).unwrap();
        match plan(&workload, &observed, &image(IMAGE), now).steps.pop() {
            Some(Step::Disrupt(disruption)) => Some(disruption.reason),
            _ => None,
        }
    };
    assert_eq!(why(99, 1), None);
    assert_eq!(why(101, 1), Some(DisruptionReason::Repair), "the ServiceAccount was deleted and created again");
    assert_eq!(why(101, 61), None, "the kubelet has replaced the token");
}

#[test]
fn a_pod_whose_sidecar_started_with_another_hotkey_is_replaced_when_the_secret_is_back() {
    let workload = validator(|_| {});
    let why = |number: u8| {
        let sidecar = PollResult::Status(Arc::new(StatusBody { hotkey: hotkey(number), ..status_body() }));
        let observed = Observed { pod: Some(running(&workload, &observed())), sidecar, ..observed() };
        match steps(&workload, &observed).pop() {
            Some(Step::Disrupt(disruption)) => Some(disruption.reason),
            _ => None,
        }
    };
    assert_eq!((why(1), why(2)), (None, Some(DisruptionReason::Repair)));
}

#[test]
fn validators_of_a_network_spread_over_kube_nodes_unless_their_template_says_otherwise() {
    let rules = |workload: Workload| {
        running(&workload, &observed()).spec.unwrap().affinity.unwrap_or_default().pod_anti_affinity
    };
    let apart = rules(validator(|_| {})).unwrap();
    assert_eq!(apart.required_during_scheduling_ignored_during_execution, None);
    let first = &apart.preferred_during_scheduling_ignored_during_execution.unwrap()[0].pod_affinity_term;
    assert_eq!(first.topology_key, "kubernetes.io/hostname");
    let labels = first.label_selector.as_ref().unwrap().match_labels.clone().unwrap();
    let pod = running(&validator(|_| {}), &observed());
    assert!(labels.iter().all(|(label, value)| pod.labels().get(label) == Some(value)), "{labels:?}");
    let own = validator(|value| value["spec"]["template"]["spec"]["topologySpreadConstraints"] = json!([]));
    assert_eq!(rules(own), None);
}

#[test]
fn pull_secrets_of_the_sidecar_are_added_to_those_of_the_template() {
    let secret = |name: &str| LocalObjectReference { name: name.into() };
    let own = json!([{ "name": "own" }, { "name": "shared" }]);
    let workload = validator(|value| value["spec"]["template"]["spec"]["imagePullSecrets"] = own);
    let image = DefaultImage { pull_secrets: vec!["shared".into(), "sidecar".into()], ..image(IMAGE) };
    let steps = plan(&workload, &observed(), &image, now()).steps;
    let Some(Step::CreatePod(pod)) = steps.last() else { panic!("{steps:?}") };
    let names = pod.spec.as_ref().unwrap().image_pull_secrets.clone().unwrap();
    assert_eq!(names, ["own", "shared", "sidecar"].map(secret));
}

#[test]
fn what_somebody_changed_in_a_pod_is_put_back() {
    let workload = validator(|_| {});
    let mut pod = running(&workload, &observed());
    pod.labels_mut().remove(labels::WORKLOAD);
    let steps = steps(&workload, &Observed { pod: Some(pod), ..observed() });
    let Some(Step::PatchPod(patch)) = steps.last() else { panic!("{steps:?}") };
    assert_eq!(*patch, json!({ "metadata": { "labels": { labels::WORKLOAD: "v1" } } }));
}

#[test]
fn webhook_that_rewrites_images_causes_no_restart() {
    let workload = validator(|_| {});
    let mut pod = running(&workload, &observed());
    let spec = pod.spec.as_mut().unwrap();
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        container.image = container.image.take().map(|image| format!("mirror.example/{image}"));
    }
    assert_eq!(kinds(&steps(&workload, &Observed { pod: Some(pod), ..observed() })).last(), Some(&"claim"));
}

#[test]
fn a_new_network_file_only_touches_the_pod_and_an_unknown_one_does_not() {
    let workload = validator(|_| {});
    let pod = running(&workload, &observed());
    let with = |version: Option<&str>| Observed {
        pod: Some(pod.clone()),
        config_version: version.map(Into::into),
        ..observed()
    };
    let Some(Step::PatchPod(patch)) = steps(&workload, &with(Some("c2"))).pop() else { panic!("no patch") };
    assert_eq!(patch, json!({ "metadata": { "annotations": { labels::CONFIG_VERSION: "c2" } } }));
    assert_eq!(kinds(&steps(&workload, &with(None))).last(), Some(&"claim"));
    // The kubelet reads the file when it starts the pod.
    let mut waits = with(Some("c2"));
    waits.pod.as_mut().unwrap().status = None;
    assert_eq!(kinds(&steps(&workload, &waits)).last(), Some(&"claim"));
}

#[test]
fn a_pod_waits_for_the_file_that_it_mounts() {
    let observed = Observed { config_version: None, ..observed() };
    assert_eq!(kinds(&steps(&validator(|_| {}), &observed)), LASTING);
}

#[test]
fn an_evicted_pod_is_replaced() {
    let workload = validator(|_| {});
    let mut pod = running(&workload, &observed());
    pod.status = Some(PodStatus { phase: Some("Failed".into()), ..PodStatus::default() });
    assert_eq!(kinds(&steps(&workload, &Observed { pod: Some(pod), ..observed() })).last(), Some(&"delete pod"));
}

#[test]
fn a_suspended_workload_loses_its_pod_and_nothing_else() {
    let workload = validator(|value| value["spec"]["suspend"] = json!(true));
    let pod = running(&validator(|_| {}), &observed());
    assert_eq!(kinds(&steps(&workload, &Observed { pod: Some(pod), ..observed() })), ["stop pod"]);
    assert!(steps(&workload, &observed()).is_empty());
}

#[test]
fn suspending_stops_the_pod_even_if_the_spec_cannot_be_applied() {
    let pod = Some(running(&validator(|_| {}), &observed()));
    let suspended = validator(|value| value["spec"]["suspend"] = json!(true));
    let invalid = validator(|value| {
        value["spec"]["suspend"] = json!(true);
        value["spec"]["template"]["spec"]["hostPID"] = json!(true);
    });
    let check = |workload: &Workload, observed: Observed| {
        assert_ne!(blocked_reason(workload, &observed), Some(BlockedReason::Suspended));
        assert_eq!(kinds(&steps(workload, &Observed { pod: pod.clone(), ..observed })), ["stop pod"]);
    };
    check(&invalid, observed());
    check(&suspended, Observed { network: None, ..observed() });
    check(&suspended, Observed { hotkey: Some(Err(bad_hotkey_file(FileCause::Missing))), ..observed() });
    check(&suspended, Observed { reservation: Reservation::Unknown, ..observed() });
}

#[test]
fn whatever_is_wrong_with_a_spec_the_running_pod_stays() {
    let workload = validator(|_| {});
    let pod = Some(running(&workload, &observed()));
    let check = |wrong: Observed| {
        let observed = Observed { pod: pod.clone(), ..wrong };
        assert!(steps(&workload, &observed).is_empty(), "{:?}", blocked_reason(&workload, &observed));
    };
    check(Observed { network: None, ..observed() });
    check(Observed { hotkey: Some(Err(bad_hotkey_file(FileCause::Missing))), ..observed() });
    check(Observed { reservation: Reservation::Unknown, ..observed() });
}

#[test]
fn an_exposed_axon_gets_a_service_and_loses_it_again() {
    let workload =
        validator(|value| value["spec"]["axon"] = json!({ "exposure": "NodePort", "port": 8091, "nodePort": 30500 }));
    let all = steps(&workload, &observed());
    let Some(Step::Service(axon)) = all.iter().filter(|step| matches!(step, Step::Service(_))).nth(1) else {
        panic!("{all:?}")
    };
    assert_eq!(axon.name_any(), "axon-validator-v1");
    assert_eq!(axon.spec.as_ref().unwrap().ports.as_ref().unwrap()[0].node_port, Some(30500));
    let hidden = steps(&validator(|_| {}), &Observed { axon_service: Some((**axon).clone()), ..observed() });
    assert!(kinds(&hidden).contains(&"delete service"));
}

#[test]
fn no_two_workloads_need_a_service_of_the_same_name() {
    let key = |name: &str| crate::model::workload::WorkloadKey { name: name.into(), ..crate::fixtures::key() };
    assert_ne!(service::axon_service_name(&key("a")), key("a-axon").object_name());
}

#[test]
fn a_volume_never_shrinks() {
    let size = |live: &str, wanted: &str| {
        let workload = validator(|value| value["spec"]["storage"] = json!({ "size": wanted }));
        let claim = json!({ "metadata": {}, "spec": { "resources": { "requests": { "storage": live } } } });
        let mut observed = observed();
        observed.placement.active.sidecar.claim = serde_json::from_value(claim).unwrap();
        let all = steps(&workload, &observed);
        let claim = all.into_iter().find_map(|step| match step {
            Step::Claim(claim) => Some(claim),
            _ => None,
        });
        claim.unwrap().spec.unwrap().resources.unwrap().requests.unwrap()["storage"].0.clone()
    };
    assert_eq!(size("1Gi", "2Gi"), "2Gi");
    assert_eq!(size("2Gi", "1Gi"), "2Gi");
    assert_eq!(size("1Gi", "1024Mi"), "1Gi", "the same size is no change");
}

#[test]
fn a_host_port_goes_to_the_container_that_listens_there() {
    let workload = validator(|value| {
        value["spec"]["axon"] = json!({ "exposure": "HostPort", "port": 8091 });
        value["spec"]["template"]["spec"]["containers"] = json!([
            { "name": "helper", "image": "a" },
            { "name": "main", "image": "b", "ports": [{ "containerPort": 8091 }] },
        ]);
    });
    let spec = running(&workload, &observed()).spec.unwrap();
    assert_eq!(spec.containers[0].ports, None);
    assert_eq!(spec.containers[1].ports.as_ref().unwrap()[0].host_port, Some(8091));
}

#[test]
fn refusals_name_the_field_and_the_remedy() {
    let check = |change: fn(&mut Value), parts: &[&str]| {
        let (_, message) = invalid(&validator(change), &observed());
        for part in parts {
            assert!(message.contains(part), "{message} lacks {part}");
        }
    };
    check(
        |v| v["spec"]["coldkey"] = json!("5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQZ"),
        &["coldkey: `5Grwva", "checksum"],
    );
    check(|v| v["spec"]["axon"] = json!({ "exposure": "Static", "address": "0.0.0.0" }), &["axon.address: `0.0.0.0`"]);
    check(
        |v| v["spec"]["axon"] = json!({ "exposure": "Static", "address": "here" }),
        &["axon.address: `here` is not an IP address: enter"],
    );
    check(
        |v| v["spec"]["template"]["spec"]["containers"][0]["name"] = json!("sidecar"),
        &["`sidecar` is reserved", "choose another name"],
    );
    check(|v| v["spec"]["template"]["spec"]["volumes"] = json!([{ "name": "mycelium-x" }]), &["rename `mycelium-x`"]);
    check(|v| v["spec"]["template"]["spec"]["containers"] = json!([]), &["containers is empty: add the container"]);
    check(|v| v["spec"]["sidecar"]["containers"] = json!(["x"]), &["sidecar.containers", "no container `x`"]);
}

/// An edit to a pod template.
type Change = fn(&mut Value);

#[test]
fn no_container_of_the_user_gets_at_the_hotkey() {
    let uses: [Change; 4] = [
        |spec| spec["volumes"] = json!([{ "name": "x", "secret": { "secretName": "v1-hotkey" } }]),
        |spec| {
            let sources = json!([{ "secret": { "name": "v1-hotkey" } }]);
            spec["volumes"] = json!([{ "name": "x", "projected": { "sources": sources } }]);
        },
        |spec| spec["containers"][0]["envFrom"] = json!([{ "secretRef": { "name": "v1-hotkey" } }]),
        |spec| {
            let from = json!({ "secretKeyRef": { "name": "v1-hotkey", "key": "hotkey" } });
            spec["initContainers"] =
                json!([{ "name": "i", "image": "i", "env": [{ "name": "K", "valueFrom": from }] }]);
        },
    ];
    for change in uses {
        let workload = validator(|value| change(&mut value["spec"]["template"]["spec"]));
        let (reason, message) = invalid(&workload, &observed());
        assert_eq!(reason, reason::INVALID_FIELD);
        assert!(message.contains("`v1-hotkey` contains a key and is reserved for the sidecar"), "{message}");
    }
    let ways: [(Change, &str); 4] = [
        (
            |spec| spec["containers"][0]["volumeMounts"] = json!([{ "name": "mycelium-hotkey", "mountPath": "/k" }]),
            "the volume `mycelium-hotkey` is reserved for the sidecar",
        ),
        (
            |spec| {
                let mounts = json!([{ "name": "mycelium-state", "mountPath": "/s" }]);
                spec["initContainers"] = json!([{ "name": "i", "image": "i", "volumeMounts": mounts }]);
            },
            "the volume `mycelium-state` is reserved for the sidecar",
        ),
        (|spec| spec["shareProcessNamespace"] = json!(true), "template.spec.shareProcessNamespace must be false"),
        (|spec| spec["hostPID"] = json!(true), "template.spec.hostPID must be false"),
    ];
    for (change, part) in ways {
        let (reason, message) =
            invalid(&validator(|value| change(&mut value["spec"]["template"]["spec"])), &observed());
        assert_eq!(reason, reason::INVALID_FIELD);
        assert!(message.contains(part), "{message}");
    }
    let harmless = validator(|value| value["spec"]["template"]["spec"]["shareProcessNamespace"] = json!(false));
    assert_eq!(blocked_reason(&harmless, &observed()), None);
}

#[test]
fn secrets_that_give_no_hotkey_say_what_to_do() {
    let check = |cause: FileCause, reason: &str, part: &str| {
        let observed = Observed { hotkey: Some(Err(bad_hotkey_file(cause))), ..observed() };
        let (found, message) = invalid(&validator(|_| {}), &observed);
        assert!(found == reason && message.contains(part), "{found}: {message}");
    };
    check(
        FileCause::Missing,
        "SecretNotFound",
        "kubectl -n default create secret generic v1-hotkey --from-file=hotkey=",
    );
    check(FileCause::KeyMissing(vec!["key".into()]), "SecretNotFound", "has no key `hotkey` (existing keys: key)");
    check(FileCause::Malformed("is not JSON".into()), "InvalidSecret", "is not JSON");
}

#[test]
fn a_pod_can_sign_until_the_pod_with_the_next_hotkey_replaces_it() {
    let workload = validator(|_| {});
    let pod = running(&workload, &observed());
    let changing = Observed {
        pod: Some(pod.clone()),
        hotkey: Some(Ok(hotkey(2))),
        old_hotkey: Some(hotkey(1)),
        reservation: Reservation::Free,
        ..observed()
    };
    let all = steps(&workload, &changing);
    assert_eq!(kinds(&all), ["service account", "role binding", "service", "replace pod"]);
    let Some(Step::Disrupt(disruption)) = all.last() else { panic!("{all:?}") };
    assert_eq!(disruption.reason, DisruptionReason::Hotkey);
    let status = crate::workload::status::workload_status(
        &workload,
        &changing,
        &crate::workload::apply::Outcome::default(),
        now(),
    );
    assert_eq!(status.hotkey, Some(hotkey(1).to_string()));
}

#[test]
fn a_suspended_workload_releases_a_hotkey_that_it_does_not_ask_for_any_more() {
    let workload = validator(|value| value["spec"]["suspend"] = json!(true));
    let old = reservation::reservation(&workload, GENESIS, NetUid(1), &hotkey(7));
    let holder =
        ReservationHolder { kind: "Validator".into(), namespace: "a".into(), name: "b".into(), uid: "c".into() };
    // The other workload is waiting for this workload's old hotkey.
    let observed = Observed { reservation: Reservation::Taken(holder), outdated: vec![old.facts()], ..observed() };
    assert_eq!(kinds(&steps(&workload, &observed)), ["release"]);
}

#[test]
fn a_wrong_secret_can_be_corrected() {
    let mut workload = validator(|_| {});
    workload.status.hotkey = Some(hotkey(7).to_string());
    assert_eq!(blocked_reason(&workload, &observed()), None);
    let status = crate::workload::status::workload_status(
        &workload,
        &observed(),
        &crate::workload::apply::Outcome::default(),
        now(),
    );
    assert_eq!(status.hotkey, Some(hotkey(1).to_string()));
}

#[test]
fn the_second_of_two_with_one_hotkey_gets_nothing() {
    let holder =
        ReservationHolder { kind: "Validator".into(), namespace: "a".into(), name: "b".into(), uid: "c".into() };
    let observed = Observed { reservation: Reservation::Taken(holder.clone()), ..observed() };
    let workload = validator(|_| {});
    assert_eq!(blocked_reason(&workload, &observed), Some(BlockedReason::Taken(holder)));
    assert!(steps(&workload, &observed).is_empty());
}

#[test]
fn a_miner_has_a_volume_for_what_it_signed_as_a_validator_has() {
    let all = steps(&miner(), &Observed { claim_name: "state-miner-m1".into(), ..observed() });
    let kinds = kinds(&all);
    assert_eq!(kinds, [&LASTING[..], &["create pod"]].concat(), "the Service is that of the axon");
    let (Some(Step::Claim(claim)), Some(Step::CreatePod(pod))) = (all.get(5), all.get(6)) else { panic!("{all:?}") };
    assert_eq!(claim.metadata.name.as_deref(), Some("state-miner-m1"));
    assert_eq!(claim.metadata.owner_references, None, "it stays, as a validator's does");
    let spec = pod.spec.as_ref().unwrap();
    let state = spec.volumes.iter().flatten().find(|volume| volume.name == "mycelium-state").unwrap();
    assert_eq!(state.persistent_volume_claim.as_ref().unwrap().claim_name, "state-miner-m1");
    let sidecar = &spec.init_containers.as_ref().unwrap()[0];
    assert!(sidecar.args.as_ref().unwrap().contains(&"--data-dir=/var/lib/mycelium".to_owned()));
    let mount = sidecar.volume_mounts.iter().flatten().find(|mount| mount.name == "mycelium-state").unwrap();
    assert_eq!((mount.mount_path.as_str(), mount.read_only), ("/var/lib/mycelium", None));
}

fn miner() -> Workload {
    let miner: crds::v1alpha1::Miner = serde_json::from_value(json!({
        "apiVersion": "mycelium.network/v1alpha1", "kind": "Miner",
        "metadata": { "name": "m1", "namespace": "default", "uid": "miner-uid" },
        "spec": {
            "hotkeySecretRef": { "name": "m1-hotkey" },
            "template": { "spec": { "containers": [{ "name": "main", "image": "example/miner:1" }] } },
        },
    }))
    .unwrap();
    miner.to_object()
}

#[test]
fn fields_that_are_not_used_do_not_replace_the_pods_of_an_earlier_version() {
    let pod = running(&validator(|_| {}), &observed());
    let hashes = [labels::SPEC_HASH, labels::SETTINGS_HASH].map(|name| pod.annotations()[name].as_str());
    assert_eq!(hashes, ["269e2105080c10d6", "388ba07b393fe785"]);
}

/// Returns the pod's sidecar container.
fn sidecar_of(pod: &Pod) -> &Container {
    &pod.spec.as_ref().unwrap().init_containers.as_ref().unwrap()[0]
}

/// Returns the sidecar's arguments as one line.
fn args_of(pod: &Pod) -> String {
    sidecar_of(pod).args.as_ref().unwrap().join(" ")
}

const HOTKEY: &str = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY";

#[test]
fn each_kind_of_signing_key_reaches_the_sidecar_and_no_other_container() {
    let check = |spec: Value, flags: &[&str], files: Value| {
        let workload = validator(|value| {
            value["spec"].as_object_mut().unwrap().remove("hotkeySecretRef");
            value["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        });
        let pod = running(&workload, &observed());
        let args = args_of(&pod);
        for flag in flags {
            assert!(args.contains(flag), "{args} lacks {flag}");
        }
        assert_eq!(args.contains("--hotkey-file"), spec.get("hotkeySecretRef").is_some(), "{args}");
        let volumes = pod.spec.as_ref().unwrap().volumes.as_ref().unwrap();
        let keys = volumes.iter().find(|volume| volume.name == "mycelium-hotkey").unwrap();
        let sources = keys.projected.as_ref().unwrap().sources.as_ref().unwrap();
        let found = sources.iter().map(|source| {
            let secret = source.secret.as_ref().unwrap();
            let item = &secret.items.as_ref().unwrap()[0];
            json!([secret.name, item.key, item.path])
        });
        assert_eq!(found.collect::<Value>(), files);
        let reserved = files[0][0].clone();
        let greedy = validator(|value| {
            value["spec"].as_object_mut().unwrap().remove("hotkeySecretRef");
            value["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
            value["spec"]["template"]["spec"]["volumes"] =
                json!([{ "name": "x", "secret": { "secretName": reserved } }]);
        });
        assert!(invalid(&greedy, &observed()).1.contains("is reserved for the sidecar"));
    };
    check(
        json!({ "hotkey": HOTKEY, "hotkeySecretRef": { "name": "k", "passwordKey": "pass" } }),
        &[
            "--hotkey-file=/var/run/secrets/mycelium/hotkey",
            "--hotkey-password-file=/var/run/secrets/mycelium/password",
        ],
        json!([["k", "hotkey", "hotkey"], ["k", "pass", "password"]]),
    );
    check(
        json!({ "hotkey": HOTKEY, "signer": { "delegate": { "secretRef": { "name": "d" }, "grant": "Proxy" } } }),
        &["--hotkey=5Grw", "--delegate-key-file=/var/run/secrets/mycelium/delegate", "--delegate-grant=proxy"],
        json!([["d", "hotkey", "delegate"]]),
    );
    let id = "0a".repeat(32);
    let remote = json!({ "address": "s:9102", "id": id, "identitySecretRef": { "name": "i", "key": "tls" }, "scheme": "Ed25519" });
    check(
        json!({ "hotkey": HOTKEY, "signer": { "remote": remote } }),
        &["--remote-signer=s:9102", "--identity-file=/var/run/secrets/mycelium/identity", "--hotkey-scheme=ed25519"],
        json!([["i", "tls", "identity"]]),
    );
}

#[test]
fn a_sidecar_that_decrypts_its_hotkey_has_the_memory_for_it() {
    let workload = |limit: Option<&str>| {
        validator(|value| {
            value["spec"]["hotkey"] = json!(HOTKEY);
            value["spec"]["hotkeySecretRef"]["passwordKey"] = json!("password");
            if let Some(limit) = limit {
                value["spec"]["sidecar"] = json!({ "resources": { "limits": { "memory": limit } } });
            }
        })
    };
    let pod = running(&workload(None), &observed());
    assert_eq!(sidecar_of(&pod).resources.as_ref().unwrap().limits.as_ref().unwrap()["memory"].0, "640Mi");
    let (_, message) = invalid(&workload(Some("256Mi")), &observed());
    assert!(
        message.contains("sidecar.resources.limits.memory: `256Mi`") && message.contains("at least 640Mi"),
        "{message}"
    );
    assert_eq!(blocked_reason(&workload(Some("1Gi")), &observed()), None);
}

#[test]
fn peers_reach_the_axon_gate_and_the_gate_reaches_the_container() {
    let workload = |exposure: &str| {
        validator(|value| {
            let gate = json!({ "schemes": ["FiberEncrypted", "Btauth"] });
            value["spec"]["axon"] = json!({ "exposure": exposure, "port": 8091, "gate": gate });
        })
    };
    let all = steps(&workload("ClusterIP"), &observed());
    let service = all.iter().find_map(|step| match step {
        Step::Service(service) if service.name_any() == "axon-validator-v1" => service.spec.as_ref(),
        _ => None,
    });
    let port = &service.unwrap().ports.as_ref().unwrap()[0];
    assert_eq!((port.port, json!(port.target_port)), (8091, json!(9103)));
    let pod = running(&workload("HostPort"), &observed());
    let args = args_of(&pod);
    assert!(args.contains("--axon-listen=[::]:9103 --axon-upstream=http://127.0.0.1:8091"), "{args}");
    assert!(args.contains("--axon-schemes=encrypted,btauth --fiber-scheme=encrypted"), "{args}");
    // The kubelet does not map host ports for init containers.
    assert!(sidecar_of(&pod).ports.iter().flatten().all(|port| port.host_port.is_none()));
    assert_eq!(json!(pod.spec.unwrap().containers[0].ports), json!([{ "containerPort": 9103, "hostPort": 8091 }]));
}

#[test]
fn settings_of_the_sidecar_override_those_of_the_network() {
    let variable = |name: &str, value: &str| json!({ "name": name, "value": value });
    let mut observed = observed();
    let mut network = (**observed.network.as_ref().unwrap()).clone();
    let shared = json!({
        "env": [variable("A", "network"), variable("B", "network")], "otlpEndpoint": "http://network:4317",
        "probeIntervalSeconds": 90, "imagePullSecrets": [{ "name": "registry" }],
    });
    network.spec.sidecar = serde_json::from_value(shared).unwrap();
    observed.network = Some(std::sync::Arc::new(network));
    let workload = validator(|value| {
        let own =
            json!({ "env": [variable("A", "node")], "otlpEndpoint": "http://node:4317", "caBundle": { "name": "ca" } });
        value["spec"]["sidecar"] = own;
    });
    let pod = running(&workload, &observed);
    let args = args_of(&pod);
    assert!(args.contains("--otlp-endpoint=http://node:4317 --probe-interval-s=90"), "{args}");
    let env: BTreeMap<_, _> =
        sidecar_of(&pod).env.iter().flatten().map(|entry| (&*entry.name, entry.value.as_deref())).collect();
    assert_eq!((env["A"], env["B"]), (Some("node"), Some("network")));
    assert_eq!(env["SSL_CERT_FILE"], Some("/etc/mycelium-authorities/ca.crt"));
    assert_eq!(pod.spec.as_ref().unwrap().image_pull_secrets.as_ref().unwrap()[0].name, "registry");
}

#[test]
fn only_the_sidecars_of_validators_get_the_certificate_of_the_store_and_they_start_without_it() {
    let (before, mut observed) = (observed(), observed());
    Arc::make_mut(observed.network.as_mut().unwrap()).spec.store.tls_secret = Some("store".into());
    let [old, pod] = [&before, &observed].map(|observed| running(&validator(|_| {}), observed));
    assert_ne!(
        old.annotations()[labels::SETTINGS_HASH],
        pod.annotations()[labels::SETTINGS_HASH],
        "the pod must be replaced"
    );
    let spec = pod.spec.as_ref().unwrap();
    let secret = spec.volumes.iter().flatten().find_map(|volume| volume.secret.as_ref()).unwrap();
    assert_eq!((secret.secret_name.as_deref(), secret.optional), (Some("store"), Some(true)));
    let mount = sidecar_of(&pod).volume_mounts.iter().flatten().find(|mount| mount.name == "mycelium-store-tls");
    let folder = sidecar_of(&pod).env.iter().flatten().find(|entry| entry.name == "MYCELIUM_STORE_TLS_DIR").unwrap();
    assert_eq!(folder.value.as_ref(), Some(&mount.unwrap().mount_path));
    assert_eq!(spec.containers, old.spec.unwrap().containers);
    assert_eq!(running(&miner(), &observed), running(&miner(), &before));
}

#[test]
fn claim_for_snapshots_is_mounted_by_the_sidecars_of_validators() {
    let mut observed = observed();
    let before = running(&validator(|_| {}), &observed);
    let mut network = (**observed.network.as_ref().unwrap()).clone();
    network.spec.store.snapshots = serde_json::from_value(json!({ "claim": "backups" })).unwrap();
    observed.network = Some(Arc::new(network));
    let pod = running(&validator(|_| {}), &observed);
    assert_ne!(
        before.annotations()[labels::SETTINGS_HASH],
        pod.annotations()[labels::SETTINGS_HASH],
        "the pod must be replaced"
    );
    let volume = pod.spec.as_ref().unwrap().volumes.iter().flatten().find(|volume| volume.name == "mycelium-snapshots");
    assert_eq!(volume.unwrap().persistent_volume_claim.as_ref().unwrap().claim_name, "backups");
    let folder = sidecar_of(&pod).env.iter().flatten().find(|entry| entry.name == "MYCELIUM_SNAPSHOT_DIR").unwrap();
    assert_eq!(folder.value.as_deref(), Some("/var/lib/mycelium-snapshots/v1"));
    assert_eq!(
        running(&miner(), &observed).annotations()[labels::SETTINGS_HASH],
        running(&miner(), &self::observed()).annotations()[labels::SETTINGS_HASH]
    );
}

#[test]
fn memory_and_volume_of_a_validator_follow_the_size_of_the_store() {
    let sizes = |workload: &Workload, size_mib| {
        let mut observed = observed();
        Arc::make_mut(observed.network.as_mut().unwrap()).spec.store.size_mib = size_mib;
        let pod = running(workload, &observed);
        let network = observed.network.as_ref().unwrap();
        let claim = crate::resources::claim::claim(workload, network, None, "state", &crate::fixtures::hotkey(1));
        let memory = &json!(sidecar_of(&pod).resources)["limits"]["memory"];
        json!([memory, json!(claim)["spec"]["resources"]["requests"]["storage"]])
    };
    let mut workload = validator(|_| {});
    for size_mib in [None, Some(8), Some(64)] {
        assert_eq!(sizes(&workload, size_mib), json!(["256Mi", "1Gi"]));
    }
    assert_eq!(sizes(&workload, Some(640)), json!(["2560Mi", "10Gi"]));
    assert_eq!(sizes(&miner(), Some(640)), json!(["256Mi", "1Gi"]));
    workload.spec.storage.size.0 = "3Gi".into();
    workload.spec.sidecar.resources = serde_json::from_value(json!({"limits": {"memory": "2Gi"}})).unwrap();
    assert_eq!(sizes(&workload, Some(640)), json!(["2Gi", "3Gi"]));
}

#[test]
fn settings_reach_a_running_pod_without_a_restart() {
    let workload = |change: fn(&mut Value)| validator(change);
    let plain = workload(|_| {});
    let pod = running(&plain, &observed());
    let accepting = workload(|value| value["spec"]["signer"] = json!({ "acceptForeignBefore": 1000 }));
    let all = steps(&accepting, &Observed { pod: Some(pod.clone()), ..observed() });
    assert_eq!(kinds(&all), [&LASTING[..], &["settings", "patch pod"]].concat());

    // A setting that is removed from the spec is also removed from the sidecar's ConfigMap.
    let all = steps(&plain, &Observed { pod: Some(pod), has_settings: true, ..observed() });
    let Some(Step::Settings(settings)) = all.last() else { panic!("{all:?}") };
    assert_eq!(settings.data.as_ref().unwrap()["settings.json"], "{}");
}

#[test]
fn templates_that_reach_the_hotkey_or_take_the_ports_of_the_sidecar_are_refused() {
    let check = |change: Change, part: &str| {
        let workload = validator(|value| change(&mut value["spec"]["template"]["spec"]));
        let (reason, message) = invalid(&workload, &observed());
        assert!(reason == reason::INVALID_FIELD && message.contains(part), "{message}");
    };
    check(|spec| spec["volumes"] = json!([{ "name": "x", "hostPath": { "path": "/" } }]), "hostPath `/`");
    check(|spec| spec["volumes"] = json!([{ "name": "x", "hostPath": { "path": "/var/lib" } }]), "hostPath `/var/lib`");
    check(
        |spec| spec["volumes"] = json!([{ "name": "x", "hostPath": { "path": "/run/containerd/containerd.sock" } }]),
        "PersistentVolumeClaim",
    );
    check(
        |spec| spec["containers"][0]["securityContext"] = json!({ "privileged": true }),
        "the container `main` is privileged",
    );
    check(
        |spec| spec["containers"][0]["securityContext"] = json!({ "capabilities": { "add": ["SYS_PTRACE"] } }),
        "the capability `SYS_PTRACE`",
    );
    check(|spec| spec["containers"][0]["ports"] = json!([{ "containerPort": 9100 }]), "uses port 9100");
    let harmless = validator(|value| {
        let spec = &mut value["spec"]["template"]["spec"];
        spec["volumes"] = json!([{ "name": "models", "hostPath": { "path": "/mnt/models" } }]);
        spec["containers"][0]["securityContext"] = json!({ "capabilities": { "add": ["NET_ADMIN", "IPC_LOCK"] } });
        spec["containers"][0]["ports"] = json!([{ "containerPort": 8091 }]);
    });
    assert_eq!(blocked_reason(&harmless, &observed()), None);
}

#[test]
fn rights_and_axon_fit_the_running_pod_until_it_is_replaced() {
    let exposed = |value: &mut Value| value["spec"]["axon"] = json!({ "exposure": "ClusterIP" });
    let edited = validator(|value| {
        exposed(value);
        value["spec"]["axon"]["gate"] = json!({});
        value["spec"]["template"]["spec"]["serviceAccountName"] = json!("typo");
    });
    let objects = |pod: Pod| {
        let all = steps(&edited, &Observed { pod: Some(pod), ..observed() });
        let field = |step: &Step| match step {
            Step::RoleBinding(binding) => {
                Some(json!(binding.subjects.iter().flatten().map(|it| &it.name).collect::<Vec<_>>()))
            }
            Step::Service(axon) if service::is_of_axon(&axon.name_any()) => {
                Some(json!(axon)["spec"]["ports"][0]["targetPort"].clone())
            }
            _ => None,
        };
        json!(all.iter().filter_map(field).collect::<Vec<_>>())
    };
    assert_eq!(objects(running(&validator(exposed), &observed())), json!([["typo", "validator-v1"], 8091]));
    assert_eq!(objects(running(&edited, &observed())), json!([["typo"], 9103]));
}

#[test]
fn readiness_of_the_old_sidecar_does_not_prove_a_new_image() {
    let workload = validator(|_| {});
    let is_remembered = |seconds_since_change: i64| {
        let mut pod = aged(running(&workload, &observed()), 1000, true, None);
        let changed = Timestamp::from_second(now().as_second() - seconds_since_change).unwrap();
        pod.annotations_mut().insert(labels::SIDECAR_CHANGED.into(), changed.to_string());
        kinds(&steps(&workload, &Observed { pod: Some(pod), ..observed() })).contains(&"remember")
    };
    assert_eq!([is_remembered(1), is_remembered(60)], [false, true]);
}

#[test]
fn pod_without_an_owner_is_adopted() {
    let workload = validator(|_| {});
    let mut pod = running(&workload, &observed());
    let owners = pod.metadata.owner_references.take();
    let all = steps(&workload, &Observed { pod: Some(pod), ..observed() });
    assert_eq!(all.last(), Some(&Step::PatchPod(json!({ "metadata": { "ownerReferences": owners } }))));
}

#[test]
fn a_label_that_leaves_the_template_leaves_the_pod() {
    let with = |labels: Value| validator(|value| value["spec"]["template"]["metadata"] = json!({ "labels": labels }));
    let mut pod = running(&with(json!({ "access": "db", "team": "a" })), &observed());
    pod.labels_mut().insert("of-another-tool".into(), "x".into());
    let observed = Observed { pod: Some(pod), ..observed() };
    let removed = |labels: Value| match steps(&with(labels), &observed).pop() {
        Some(Step::PatchPod(patch)) => patch["metadata"]["labels"].clone(),
        other => panic!("{other:?}"),
    };
    assert_eq!(removed(json!({ "team": "a" })), json!({ "access": null }));
    assert_eq!(removed(json!({})), json!({ "access": null, "team": null }));
}

#[test]
fn a_paused_workload_is_left_alone() {
    let pod = running(&validator(|_| {}), &observed());
    let paused = validator(|value| {
        value["spec"]["paused"] = json!(true);
        value["spec"]["suspend"] = json!(true);
        value["spec"]["template"]["spec"]["containers"][0]["image"] = json!("example/validator:2");
    });
    assert!(steps(&paused, &Observed { pod: Some(pod), ..observed() }).is_empty());
    assert_eq!(blocked_reason(&paused, &observed()), Some(BlockedReason::Paused));
}
