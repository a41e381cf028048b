//! Tests the requests that users make through annotations: restart, undo, and moving to another Kubernetes node.

use crds::v1alpha1::Proof;

use super::trial::{DIGEST, Effect, OTHER_DIGEST, Run, ready_pod};
use super::updates::following;
use super::*;

impl Run {
    /// Sets an annotation on the pod, as the plugin does to request an action such as a restart.
    pub(super) fn request(&mut self, annotation: &str) {
        self.observed.pod.as_mut().unwrap().annotations_mut().insert(annotation.into(), "now".into());
    }

    /// Requests an undo, asserts that the operator refuses it, and returns the operator's explanation.
    fn request_refused_undo(&mut self) -> String {
        self.request(labels::UNDO);
        let Step::PatchPod(patch) = steps(&self.workload, &self.observed).remove(LASTING.len()) else {
            panic!("no refusal")
        };
        assert_eq!(patch["metadata"]["annotations"].get(labels::UNDO), Some(&Value::Null));
        patch["metadata"]["annotations"][labels::UNDO_REFUSED].to_string()
    }
}

fn unchanged() -> Run {
    Run::new("example/validator:1", Proof::Ready, &json!({}))
}

#[test]
fn a_restart_goes_before_a_shared_change_and_ends_with_its_pod() {
    let mut run = unchanged();
    run.request(labels::RESTART);
    assert_eq!(run.reconcile_at_block(100), Effect::Disrupted(DisruptionReason::Restart));
    assert!(!run.next_pod().unwrap().annotations().contains_key(labels::RESTART));
    let upgrade = plan(&run.workload, &run.observed, &image("example/sidecar:2"), now());
    assert_eq!(kinds(&upgrade.steps).last(), Some(&"stop pod"));
    run.workload.spec.sidecar.log = Some("debug".into());
    assert_eq!(run.reconcile_at_block(101), Effect::Disrupted(DisruptionReason::Edit));
}

#[test]
fn an_edit_is_undone_during_and_after_its_trial() {
    for is_proven in [false, true] {
        let mut run = Run::new("example/validator:2", Proof::Weights, &json!({}));
        run.reconcile_at_block(100);
        if is_proven {
            assert_eq!(run.set_weights_at_block(142), Effect::Proven(Proof::Weights));
        }
        run.request(labels::UNDO);
        assert!(run.reconcile_at_block(143).is_failure_with("undo"));
        assert_eq!(run.reconcile_at_block(144), Effect::Disrupted(DisruptionReason::Rollback));
        assert_eq!(run.next_image().unwrap(), "example/validator:1");
        run.observed.pod = Some(aged(run.next_pod().unwrap(), 600, true, None));
        assert!(run.request_refused_undo().contains("already been rolled back"));
    }
}

#[test]
fn undo_needs_an_earlier_pod_of_the_workload_itself() {
    let mut run = unchanged();
    assert!(run.request_refused_undo().contains("no earlier working pod"));
    run.observed.history.previous = run.observed.history.working.clone();
    assert!(run.request_refused_undo().contains("no earlier working pod"));
    let previous = Arc::make_mut(&mut run.observed.history.previous.as_mut().unwrap().pod);
    previous.annotations_mut().insert(labels::SIDECAR_IMAGE.into(), "old".into());
    assert!(run.request_refused_undo().contains("sidecar upgrade"));
    run.workload.spec.sidecar.log = Some("debug".into());
    assert!(run.request_refused_undo().contains("has not reached the pod"));
}

#[test]
fn a_preferred_kube_node_replaces_no_pod_and_binds_no_scheduler() {
    let workload = validator(|value| value["metadata"]["annotations"] = json!({ labels::PREFERRED_MACHINE: "m2" }));
    let (plain, preferring) = (ready_pod(&validator(|_| {})), ready_pod(&workload));
    assert_eq!(Revision::of(&plain), Revision::of(&preferring));
    let preference = json!({ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": ["m2"] }] });
    assert_eq!(
        json!(preferring)["spec"]["affinity"]["nodeAffinity"],
        json!({ "preferredDuringSchedulingIgnoredDuringExecution": [{ "weight": 100, "preference": preference }] })
    );
}

#[test]
fn an_update_brings_no_undone_edit_back_and_can_be_undone_itself() {
    let mut run = following(json!({}), "1.5.0");
    run.publish("1.5.0", DIGEST);
    run.workload.spec.sidecar.log = Some("debug".into());
    run.start_next_pod();
    run.request(labels::UNDO);
    run.reconcile_at_block(101);
    run.start_next_pod();
    run.publish("1.5.0", OTHER_DIGEST);
    run.request(labels::UPDATE_NOW);
    run.reconcile_at_block(102);
    let next = |run: &Run| [OTHER_DIGEST, "debug"].map(|text| json!(run.next_pod()).to_string().contains(text));
    assert_eq!(next(&run), [true, false]);
    run.prove_next_pod(140);
    run.request(labels::UNDO);
    assert!(run.reconcile_at_block(141).is_failure_with("undo"));
    assert_eq!(next(&run), [false, false]);
}
