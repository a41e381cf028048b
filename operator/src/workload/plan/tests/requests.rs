//! Tests the requests that users make through annotations: restart, undo, and moving to another Kubernetes node.

use crds::v1alpha1::Proof;

use super::trial::{DIGEST, OTHER_DIGEST, Run, ready_pod};
use super::updates::following;
use super::*;

impl Run {
    pub(super) fn request(&mut self, annotation: &str) {
        self.observed.pod.as_mut().unwrap().annotations_mut().insert(annotation.into(), "now".into());
    }

    fn refusal(&mut self) -> String {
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
    assert_eq!(run.at(100), "Restart");
    assert!(!run.next_pod().unwrap().annotations().contains_key(labels::RESTART));
    let upgrade = plan(&run.workload, &run.observed, &image("example/sidecar:2"), now());
    assert_eq!(kinds(&upgrade.steps).last(), Some(&"stop pod"));
    run.workload.spec.sidecar.log = Some("debug".into());
    assert_eq!(run.at(101), "Edit");
}

#[test]
fn an_edit_is_undone_during_and_after_its_trial() {
    for is_proven in [false, true] {
        let mut run = Run::new("example/validator:2", Proof::Weights, &json!({}));
        run.at(100);
        if is_proven {
            assert_eq!(run.weights_at(142), "Weights");
        }
        run.request(labels::UNDO);
        assert!(run.at(143).contains("undo"));
        assert_eq!(run.at(144), "Rollback");
        assert_eq!(run.next_image().unwrap(), "example/validator:1");
        run.observed.pod = Some(aged(run.next_pod().unwrap(), 600, true, None));
        assert!(run.refusal().contains("already been rolled back"));
    }
}

#[test]
fn undo_needs_an_earlier_pod_of_the_workload_itself() {
    let mut run = unchanged();
    assert!(run.refusal().contains("no earlier working pod"));
    run.observed.history.previous = run.observed.history.working.clone();
    assert!(run.refusal().contains("no earlier working pod"));
    let previous = Arc::make_mut(&mut run.observed.history.previous.as_mut().unwrap().pod);
    previous.annotations_mut().insert(labels::SIDECAR_IMAGE.into(), "old".into());
    assert!(run.refusal().contains("sidecar upgrade"));
    run.workload.spec.sidecar.log = Some("debug".into());
    assert!(run.refusal().contains("has not reached the pod"));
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
    run.at(101);
    run.start_next_pod();
    run.publish("1.5.0", OTHER_DIGEST);
    run.request(labels::UPDATE_NOW);
    run.at(102);
    let next = |run: &Run| [OTHER_DIGEST, "debug"].map(|text| json!(run.next_pod()).to_string().contains(text));
    assert_eq!(next(&run), [true, false]);
    run.prove_next_pod(140);
    run.request(labels::UNDO);
    assert!(run.at(141).contains("undo"));
    assert_eq!(next(&run), [false, false]);
}
