//! Tests that a validator with a wallet keeps `~/.bittensor` on a volume, without any further setting.

use crds::v1alpha1::{DeadlineRule, Proof};

use super::programs::{program, with};
use super::trial::{Effect, Run};
use super::*;

const REST: &str = "data-validator-v1:.mycelium-state/source/home/.bittensor";

/// Returns the PVC and the path on it where the main container's `file` is stored, or `None` if it is not on a PVC.
fn stored(pod: &Pod, file: &str) -> Option<String> {
    let (spec, file) = (pod.spec.as_ref()?, std::path::Path::new(file));
    let above = spec.containers[0].volume_mounts.iter().flatten().filter(|mount| file.starts_with(&mount.mount_path));
    let mount = above.max_by_key(|mount| mount.mount_path.len())?;
    let volume = spec.volumes.iter().flatten().find(|volume| volume.name == mount.name)?;
    let directory = std::path::Path::new(mount.sub_path.as_deref().unwrap_or_default());
    let path = directory.join(file.strip_prefix(&mount.mount_path).ok()?);
    Some(format!("{}:{}", volume.persistent_volume_claim.as_ref()?.claim_name, path.display()))
}

/// Returns a validator that has set weights in a pod of a release that did not imply the volume, just after the
/// operator's upgrade.
fn upgraded(spec: &Value) -> Run {
    let mut run = Run::new("example/validator:1", Proof::Weights, &json!({})).with_cutoff(600);
    let status = run.workload.status.clone();
    run.workload = Workload { status, ..with(spec) };
    let implied = run.workload.spec.state.take();
    run.workload.spec.is_state_implied = false;
    run.prove_next_pod(100);
    let working = run.observed.history.working.as_mut().unwrap();
    for pod in [run.observed.pod.as_mut().unwrap(), Arc::make_mut(&mut working.pod)] {
        pod.annotations_mut().remove(labels::POD_DEFAULTS);
    }
    (run.workload.spec.state, run.workload.spec.is_state_implied) = (implied, true);
    run
}

#[test]
fn a_wallet_alone_keeps_all_of_bittensor_except_the_wallets() {
    let workload = with(&json!({ "wallet": {} }));
    let claims = steps(&workload, &observed()).into_iter().filter(|step| matches!(step, Step::Claim(_)));
    assert_eq!(claims.count(), 2);
    let pod = running(&workload, &observed());
    for home in ["/root", "/var/run/mycelium-home"] {
        let stored = |file: &str| stored(&pod, &format!("{home}/.bittensor/{file}"));
        assert_eq!(stored("miners/state.npz").unwrap(), "data-validator-v1:state.npz");
        assert_eq!(stored("subnet/scores.db").unwrap(), format!("{REST}/subnet/scores.db"));
        assert_eq!(stored("wallets/other/hotkeys/hot"), None);
        assert_eq!(stored("miners/.mycelium-state/source/home"), None, "emptying `miners` would delete the rest");
    }
}

#[test]
fn another_state_path_stays_the_root_and_the_rest_is_kept_too() {
    for path in ["/data", "/root/.bittensor/miners/own", "/root/.bittensor/a/b"] {
        let pod = running(&with(&json!({ "wallet": {}, "state": { "path": path } })), &observed());
        assert_eq!(stored(&pod, &format!("{path}/file")).unwrap(), "data-validator-v1:file");
        for file in ["miners/state.npz", "a/scores"] {
            assert_eq!(stored(&pod, &format!("/root/.bittensor/{file}")).unwrap(), format!("{REST}/{file}"), "{path}");
        }
    }
}

#[test]
fn the_implied_volume_hides_no_scores_on_a_volume_of_the_template() {
    let volumes = json!([{ "name": "own", "persistentVolumeClaim": { "claimName": "own" } }]);
    let spec = json!({ "wallet": {}, "template": { "spec": { "volumes": volumes } } });
    for (path, scores, other) in
        [(".bittensor", "own:miners/a", "own:b".to_owned()), (".bittensor/miners", "own:a", format!("{REST}/b"))]
    {
        let mounts = json!([{ "name": "own", "mountPath": format!("/home/app/{path}/") }]);
        let container = json!({ "volumeMounts": mounts, "env": [{ "name": "HOME", "value": "/home/app" }] });
        let pod = running(&program(&spec, &container), &observed());
        assert_eq!(stored(&pod, "/home/app/.bittensor/miners/a").unwrap(), scores);
        assert_eq!(stored(&pod, "/home/app/.bittensor/b").unwrap(), other);
    }
}

#[test]
fn a_validator_whose_scores_are_in_an_empty_dir_gets_no_volume() {
    let spec = json!({ "wallet": {}, "template": { "spec": { "volumes": [{ "name": "own", "emptyDir": {} }] } } });
    let container = json!({ "volumeMounts": [{ "name": "own", "mountPath": "/root/.bittensor/miners" }] });
    let pod = running(&program(&spec, &container), &observed());
    assert_eq!(claim::mounted_by_program(&pod), None);
}

#[test]
fn the_upgrade_keeps_a_pod_without_the_volume_even_if_it_hangs() {
    for spec in [json!({ "wallet": {} }), json!({ "wallet": {}, "replicas": 2 })] {
        let mut run = upgraded(&spec);
        assert_eq!(stored(run.observed.pod.as_ref().unwrap(), "/root/.bittensor/miners/a"), None);
        assert!(!kinds(&run.settle(0).steps).iter().any(|kind| kind.contains("replace") || kind.contains("stop")));
        assert_eq!(run.reconcile_at_block(5000), Effect::None, "a restart would lose its scores");
        assert!(stored(&run.next_pod().unwrap(), "/root/.bittensor/miners/a").is_some());
    }
}

#[test]
fn a_failover_waits_for_checkpoints_only_once_a_pod_has_mounted_the_volume() {
    let mut run = upgraded(&json!({ "wallet": {}, "replicas": 2 }));
    let claim = claim::program_claim(&run.workload, None);
    run.observed.placement.active.program = Some(crate::model::replicas::Volume { claim, ..Default::default() });
    let is_recorded = |run: &mut Run| {
        let pod = run.observed.pod.as_mut().unwrap();
        pod.spec.as_mut().unwrap().node_name = Some("a".into());
        pod.status.as_mut().unwrap().pod_ip = Some("10.0.0.1".into());
        let all = steps(&run.workload, &run.observed);
        all.iter().any(|step| matches!(step, Step::PatchClaim(name, _) if name == "data-validator-v1"))
    };
    assert!(!is_recorded(&mut run));
    assert!(!run.observed.placement.has_files_to_copy(&run.workload));
    run.start_next_pod();
    assert!(is_recorded(&mut run));
}

#[test]
fn a_rollback_keeps_the_volume_that_came_with_a_restart() {
    let mut run = upgraded(&json!({ "wallet": {} }));
    run.prove_next_pod(200);
    run.edit_image(2);
    run.settle(0);
    run.crash_next_pod(210);
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
    assert_eq!(stored(&run.next_pod().unwrap(), "/root/.bittensor/miners/a").unwrap(), "data-validator-v1:a");
}

#[test]
fn undo_does_not_return_from_a_working_pod_to_one_without_the_volume() {
    let mut run = upgraded(&json!({ "wallet": {} }));
    run.edit_image(2);
    run.settle(0);
    run.prove_next_pod(200);
    run.request(labels::UNDO);
    assert!(format!("{:?}", run.settle(0).steps).contains("would lack the scores"));
    assert_eq!(run.next_image().unwrap(), "example/validator:2");
}

#[test]
fn a_hung_validator_with_a_volume_is_restarted_unless_the_spec_forbids_it() {
    let mut run = upgraded(&json!({ "wallet": {} }));
    run.prove_next_pod(200);
    run.reconcile_at_block(201);
    let (deadline, rule) = run.deadline_and_rule();
    assert!(rule == DeadlineRule::RestartBeforeCutoff && deadline < 200 + 600, "{rule:?} {deadline}");
    assert_eq!(run.reconcile_at_block(deadline - 1), Effect::None);
    assert_eq!(run.reconcile_at_block(deadline), Effect::Disrupted(DisruptionReason::Stalled));
    run.workload.spec.watchdog.restart_before_cutoff = Some(false);
    assert_eq!(run.reconcile_at_block(deadline + 1), Effect::None);
}
