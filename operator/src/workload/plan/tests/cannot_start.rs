//! Tests that a change whose pod cannot start does not block a release, a rollback or a restart.

use super::trial::{DIGEST, Effect, OTHER_DIGEST, Run};
use super::updates::following;
use super::*;
use crate::model::revision::Refusal;

impl Run {
    /// Makes the API server reject every pod that contains `text`, and returns what then happens to the running pod.
    fn refuse_pods_with(&mut self, text: &str, block: u64) -> Effect {
        for _ in 0..3 {
            self.reconcile_at_block(block);
            if let Some(pod) = self.next_pod().filter(|pod| json!(pod).to_string().contains(text)) {
                self.observed.refusal = Some(Refusal { revision: Revision::of(&pod), message: "forbidden".into() });
            }
        }
        self.observed.refusal = None;
        self.reconcile_at_block(block)
    }

    /// Returns whether the next pod's JSON contains `text`.
    fn next_pod_contains(&self, text: &str) -> bool {
        json!(self.next_pod()).to_string().contains(text)
    }
}

fn with_refused_edit() -> Run {
    let mut run = following(json!({}), "1.5.0");
    run.publish("1.5.0", DIGEST);
    run.workload.spec.sidecar.log = Some("debug".into());
    run.refuse_pods_with("debug", 100);
    assert!(run.next_pod_contains("debug"), "alone, the edit runs as soon as it is accepted");
    run.publish("1.5.0", OTHER_DIGEST);
    assert_eq!(run.refuse_pods_with("debug", 101), Effect::Disrupted(DisruptionReason::Release));
    assert!(run.next_pod_contains(OTHER_DIGEST) && !run.next_pod_contains("debug"));
    run
}

#[test]
fn a_release_passes_a_refused_edit_which_is_tried_again_later() {
    let mut run = with_refused_edit();
    run.prove_next_pod(140);
    assert!(run.settle(0).lifecycle.behind.unwrap().1.contains("forbidden"));
    assert_eq!(run.works_until_retry(140), Some(340));
    assert!(run.next_pod_contains(OTHER_DIGEST) && run.next_pod_contains("debug"));
}

#[test]
fn a_release_behind_a_refused_edit_gets_its_next_try() {
    let mut run = with_refused_edit();
    run.crash_next_pod(102);
    run.prove_next_pod(140);
    run.works_until_retry(140);
    assert_eq!(run.refuse_pods_with("debug", 340), Effect::Disrupted(DisruptionReason::Release));
    assert!(run.next_pod_contains(OTHER_DIGEST) && !run.next_pod_contains("debug"));
}

#[test]
fn a_failed_rollback_does_not_return_to_a_refused_edit() {
    let mut run = with_refused_edit();
    run.crash_next_pod(102);
    run.crash_next_pod(110);
    assert!(run.next_pod_contains(OTHER_DIGEST) && !run.next_pod_contains("debug"));
}

#[test]
fn a_rollback_passes_a_refused_edit() {
    let mut run = Run::with_edited_image();
    run.reconcile_at_block(100);
    run.workload.spec.sidecar.log = Some("debug".into());
    assert_eq!(run.refuse_pods_with("debug", 160), Effect::Disrupted(DisruptionReason::Rollback));
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
}

#[test]
fn a_restart_does_not_start_an_image_whose_download_has_failed() {
    let mut run = Run::with_edited_image();
    let mut pod = aged(running(&validator(|_| {}), &observed()), 600, true, None);
    pod.spec.as_mut().unwrap().node_name = Some("a".into());
    pod.status.as_mut().unwrap().pod_ip = Some("10.0.0.1".into());
    run.observed.pod = Some(pod);
    let started = |step| if let Step::Download(pod) = step { Some(pod) } else { None };
    let mut download = run.settle(0).steps.into_iter().find_map(started).unwrap();
    let container = json!({ "name": "image-0", "state": { "waiting": { "reason": "ErrImagePull" } } });
    download.status = serde_json::from_value(json!({ "containerStatuses": [container] })).unwrap();
    run.observed.download = Some(download);
    assert_eq!(run.reconcile_at_block(100), Effect::None);

    run.request(labels::RESTART);
    run.reconcile_at_block(101);
    assert_eq!(run.reconcile_at_block(102), Effect::Disrupted(DisruptionReason::Restart));
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
}

#[test]
fn a_request_and_an_obstacle_do_not_rewrite_the_history_without_end() {
    for (request, result) in [
        (labels::UPDATE_NOW, Effect::Disrupted(DisruptionReason::Restart)),
        (labels::RETRY, Effect::Disrupted(DisruptionReason::Release)),
    ] {
        let mut run = following(json!({}), "1.5.0");
        run.request(request);
        run.request(labels::RESTART);
        assert_eq!(run.refuse_pods_with(OTHER_DIGEST, 100), result);
    }
}
