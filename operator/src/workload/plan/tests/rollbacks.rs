//! Tests good code in bad circumstances: a rollback is itself on trial, and only a user can make a failure final.

use crds::v1alpha1::Proof;
use sidecar_util::http::{CommitStatus, RevealState, SubmissionsStatus};

use super::trial::{DIGEST, Effect, NO_WEIGHTS, OTHER_DIGEST, Run, ready_pod, with_image_id};
use super::updates::following;
use super::*;

impl Run {
    pub(super) fn phase(&mut self) -> Phase {
        self.settle(0).lifecycle.phase.unwrap()
    }

    pub(super) fn deadline(&self) -> Option<u64> {
        self.workload.status.watchdog.as_ref()?.deadline_block
    }

    /// Makes the sidecar report what it has submitted to the chain.
    pub(super) fn report_submissions(&mut self, submissions: SubmissionsStatus) {
        let body = StatusBody { submissions: Some(submissions), ..self.observed.sidecar.body().unwrap().clone() };
        self.observed.sidecar = PollResult::Status(Arc::new(body));
    }

    fn share_new_sidecar(&mut self) {
        Arc::make_mut(self.observed.network.as_mut().unwrap()).spec.sidecar.image = Some("example/sidecar:2".into());
    }

    /// Starts the next pod, and makes it crash at `block`.
    pub(super) fn crash_next_pod(&mut self, block: u64) {
        self.start_next_pod();
        self.observed.pod = Some(aged(self.observed.pod.take().unwrap(), 120, false, Some("CrashLoopBackOff")));
        assert!(self.reconcile_at_block(block).is_failure_with("CrashLoopBackOff"));
    }

    /// Starts the next pod 20 blocks before `block`, and proves it with weights at `block`.
    pub(super) fn prove_next_pod(&mut self, block: u64) {
        self.start_next_pod();
        self.reconcile_at_block(block - 20);
        self.set_weights_at_block(block);
        assert_eq!(self.phase(), Phase::Working);
    }

    /// Sets weights in each epoch, and returns the block at which the operator replaces the pod for a retry.
    pub(super) fn works_until_retry(&mut self, from: u64) -> Option<u64> {
        (1..40).map(|epoch| from + epoch * 40).find(|block| {
            matches!(
                self.set_weights_at_block(*block),
                Effect::Disrupted(DisruptionReason::Edit | DisruptionReason::Release)
            )
        })
    }
}

#[test]
fn a_failed_edit_is_tried_again_with_doubling_pauses_and_a_longer_trial() {
    let mut run = Run::with_edited_image();
    assert_eq!(run.reconcile_at_block(100), Effect::None);
    assert_eq!(run.reconcile_at_block(160), Effect::failed(NO_WEIGHTS));
    run.prove_next_pod(200);
    assert_eq!(run.works_until_retry(200), Some(400));
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(400), Effect::None);
    assert_eq!(run.reconcile_at_block(519), Effect::None);
    assert_eq!(run.reconcile_at_block(520), Effect::failed(NO_WEIGHTS));
    run.prove_next_pod(560);
    assert_eq!(run.works_until_retry(560), Some(960));
    run.prove_next_pod(1000);
    assert_eq!(run.next_image().unwrap(), "example/validator:2");
}

#[test]
fn retries_respect_their_field_the_window_the_approval_and_an_undo() {
    let is_retried = |change: fn(&mut Run)| {
        let mut run = following(json!({}), "1.5.0");
        run.assert_image_current(0, "Updating", "");
        run.crash_next_pod(101);
        change(&mut run);
        run.settle(0);
        run.prove_next_pod(140);
        run.works_until_retry(140).is_some()
    };
    assert!(is_retried(|_| {}));
    assert!(!is_retried(|run| run.workload.spec.watchdog.retries = Some(false)));
    assert!(!is_retried(|run| run.workload.spec.updates.as_mut().unwrap().require_approval = true));
    assert!(!is_retried(|run| run.request(labels::UNDO)));
    assert!(!is_retried(|run| {
        run.workload.spec.updates =
            serde_json::from_value(json!({ "window": { "start": "08:00", "end": "09:00" } })).unwrap();
    }));
}

#[test]
fn the_newest_revision_returns_and_stays_if_the_rollback_fails_too() {
    let mut run = Run::with_edited_image();
    run.crash_next_pod(100);
    run.crash_next_pod(110);
    assert_eq!(run.reconcile_at_block(111), Effect::Disrupted(DisruptionReason::Return));
    assert_eq!(run.next_image().unwrap(), "example/validator:2");
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(120), Effect::None);
    assert_eq!(run.reconcile_at_block(90_000), Effect::None);
    assert_eq!((run.phase(), run.settle(0).lifecycle.behind.unwrap().0), (Phase::Kept, reason::ROLLBACK_FAILED));

    run.request(labels::UNDO);
    run.settle(0);
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(90_001), Effect::None, "an undo is not on trial");
    assert_eq!(run.reconcile_at_block(99_000), Effect::None, "an undo is not on trial");
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
}

#[test]
fn no_rollback_goes_to_code_whose_version_key_the_chain_has_refused() {
    let mut run = following(json!({}), "1.5.0");
    run.report_submissions(SubmissionsStatus { version_refused_s: Some(99_999), ..<_>::default() });
    assert_eq!(
        run.reconcile_at_block(125),
        Effect::Disrupted(DisruptionReason::Release),
        "the release waits for no weights"
    );
    run.report_submissions(SubmissionsStatus::default());
    run.crash_next_pod(126);
    assert_eq!(run.phase(), Phase::Kept);
    assert_eq!(run.reconcile_at_block(127), Effect::None);
}

#[test]
fn the_deadline_includes_the_measured_warm_up() {
    let mut run = Run::new("example/validator:1", Proof::Weights, &json!({}));
    run.chain().limits.activity_cutoff = 200;
    run.reconcile_at_block(100);
    run.set_weights_at_block(220);
    run.workload.spec.sidecar.log = Some("debug".into());
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(221), Effect::None);
    assert_eq!(run.reconcile_at_block(360), Effect::None);
    assert_eq!(run.deadline(), Some(221 + 160 + 60));
}

#[test]
fn weights_prove_a_pod_whose_probe_fails_unless_it_crashes_or_another_program_has_sent_them() {
    let result = |last_run_s: u64, exit_code: i32, sent: u64| {
        let mut run = Run::with_edited_image();
        let mut pod = json!(aged(ready_pod(&run.workload), 3000, false, None));
        let ago = |seconds: u64| now() - Duration::from_secs(seconds);
        let container = &mut pod["status"]["containerStatuses"][0];
        container["state"] = json!({ "running": { "startedAt": ago(5) } });
        container["lastState"] = json!({ "terminated": { "exitCode": exit_code, "startedAt": ago(20 + last_run_s), "finishedAt": ago(20) } });
        run.observed.pod = serde_json::from_value(pod).unwrap();
        assert_eq!(run.reconcile_at_block(100), Effect::None);
        run.report_submissions(SubmissionsStatus { weights_block: Some(sent), ..<_>::default() });
        run.set_weights_at_block(140)
    };
    assert_eq!(result(600, 1, 140), Effect::Proven(Proof::Weights));
    assert_eq!(result(10, 1, 140), Effect::None);
    assert_eq!(result(600, 1, 90), Effect::None);
    assert_eq!(result(10, 0, 140), Effect::Proven(Proof::Weights), "a short round is no crash");
}

#[test]
fn an_outage_of_the_operator_does_not_count_and_a_slow_endpoint_doubles_trial_epochs() {
    let deadline_after = |seconds: u64| {
        let mut run = Run::with_edited_image();
        run.reconcile_at_block(100);
        run.chain().block = 150;
        run.settle(seconds);
        run.deadline()
    };
    assert_eq!([120, 121].map(deadline_after), [Some(160), Some(210)]);

    let mut run = Run::new("example/validator:2", Proof::Weights, &json!({ "trialEpochs": 1 }));
    run.report_slow_endpoint();
    assert_eq!(run.reconcile_at_block(100), Effect::None);
    assert_eq!(run.reconcile_at_block(219), Effect::None);
    assert_eq!(run.reconcile_at_block(220), Effect::failed(NO_WEIGHTS));
}

#[test]
fn a_moved_tag_is_tried_again_with_a_new_pod() {
    let mut run = Run::new("example/validator:1", Proof::Ready, &json!({}));
    let image = |digest: &str| format!("docker.io/example/validator@{digest}");
    run.observed.pod = Some(with_image_id(ready_pod(&run.workload), &image(DIGEST)));
    run.reconcile_at_block(100);
    run.observed.pod =
        Some(with_image_id(aged(ready_pod(&run.workload), 60, false, Some("CrashLoopBackOff")), &image(OTHER_DIGEST)));
    run.reconcile_at_block(101);
    run.prove_next_pod(140);
    assert!(run.works_until_retry(140).is_some());
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
}

#[test]
fn a_release_passes_a_sidecar_that_has_failed() {
    let mut run = following(json!({}), "1.5.0");
    run.publish("1.5.0", DIGEST);
    run.share_new_sidecar();
    run.crash_next_pod(101);
    run.prove_next_pod(140);
    run.publish("1.5.0", OTHER_DIGEST);
    run.assert_image_current(0, "Updating", "");
    run.prove_next_pod(180);
    assert!(run.next_image().unwrap().ends_with(OTHER_DIGEST));
    assert_eq!(Revision::of(&run.next_pod().unwrap()).shared.sidecar, IMAGE);
    assert_eq!(run.observed.history.shared_failure().unwrap().sidecar, "example/sidecar:2");
}

#[test]
fn a_bad_edit_does_not_block_a_mandatory_release() {
    let mut run = following(json!({}), "1.5.0");
    run.report_submissions(SubmissionsStatus { version_refused_s: Some(99_999), ..<_>::default() });
    run.workload.spec.sidecar.log = Some("debug".into());
    run.reconcile_at_block(125);
    run.report_submissions(SubmissionsStatus::default());
    run.crash_next_pod(126);
    assert!(run.next_image().unwrap().ends_with(OTHER_DIGEST) && !json!(run.next_pod()).to_string().contains("debug"));
}

#[test]
fn neither_a_slow_rollback_nor_a_later_outage_brings_a_bad_edit_back() {
    let mut run = Run::with_edited_image();
    run.crash_next_pod(100);
    for waiting in [None, Some("ImagePullBackOff")] {
        run.observed.pod = Some(aged(run.next_pod().unwrap(), 1200, false, waiting));
        assert_eq!(run.reconcile_at_block(110), Effect::None);
    }
    run.prove_next_pod(140);
    run.observed.pod = Some(aged(run.observed.pod.take().unwrap(), 600, false, Some("CrashLoopBackOff")));
    assert_eq!(run.reconcile_at_block(300), Effect::None);
}

#[test]
fn a_new_sidecar_waits_until_a_rollback_has_passed_its_trial() {
    let mut run = following(json!({}), "1.5.0");
    run.assert_image_current(0, "Updating", "");
    run.crash_next_pod(101);
    run.share_new_sidecar();
    assert_eq!(Revision::of(&run.next_pod().unwrap()).shared.sidecar, IMAGE);
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(110), Effect::None);
    assert_eq!(run.phase(), Phase::RollbackOnTrial);
    assert_eq!(run.set_weights_at_block(140), Effect::Disrupted(DisruptionReason::Upgrade));
}

#[test]
fn a_rollback_whose_commits_expire_does_not_keep_the_next_try_away() {
    let mut run = Run::with_edited_image();
    run.crash_next_pod(100);
    run.start_next_pod();
    run.reconcile_at_block(110);
    let lost = CommitStatus {
        block: 120,
        reveal_block: 130,
        reveal_round: 1,
        state: RevealState::Lost,
        problem: None,
        reason: None,
        rejected: false,
    };
    run.report_commits(90, Some(lost));
    assert_eq!(
        run.set_weights_at_block(140),
        Effect::None,
        "a late beacon must not bring a bad revision back for good"
    );
    assert_eq!(run.works_until_retry(140), Some(340));
}

#[test]
fn a_version_key_that_is_refused_in_a_rollback_prevents_the_next_rollback() {
    let mut run = Run::with_edited_image();
    run.crash_next_pod(100);
    run.start_next_pod();
    run.report_submissions(SubmissionsStatus { version_refused_s: Some(99_999), ..<_>::default() });
    assert!(run.reconcile_at_block(110).is_failure_with("version key"));
    run.report_submissions(SubmissionsStatus::default());
    run.workload.spec.sidecar.log = Some("debug".into());
    run.crash_next_pod(120);
    assert_eq!(run.phase(), Phase::Kept);
}

#[test]
fn no_rollback_goes_to_a_revision_that_was_only_kept() {
    let mut run = following(json!({}), "1.5.0");
    run.assert_image_current(0, "Updating", "");
    run.crash_next_pod(101);
    run.crash_next_pod(110);
    run.start_next_pod();
    assert_eq!(run.phase(), Phase::Kept);
    run.workload.spec.sidecar.log = Some("debug".into());
    // The edit fails first together with the release, and then on its own.
    run.crash_next_pod(120);
    run.crash_next_pod(130);
    assert!(run.next_image().unwrap().ends_with(DIGEST));
}

#[test]
fn an_edit_that_cuts_the_sidecar_off_the_chain_is_rolled_back() {
    let mut run = Run::with_edited_image();
    let mut pod = json!(aged(ready_pod(&run.workload), 1000, false, None));
    pod["status"]["containerStatuses"][0]["state"] = json!({ "running": {} });
    run.observed.pod = serde_json::from_value(pod).unwrap();
    let mut body = run.observed.sidecar.body().unwrap().clone();
    body.chain.synced = false;
    run.observed.sidecar = PollResult::Status(Arc::new(body));
    assert_eq!(run.reconcile_at_block(100), Effect::None);
    assert_eq!(run.reconcile_at_block(174), Effect::None);
    assert!(run.reconcile_at_block(175).is_failure_with("not ready"));
}

#[test]
fn a_sidecar_that_returns_in_place_waits_for_the_backoff_of_the_program() {
    let result = |seconds: u64| {
        let mut run = Run::new("example/validator:1", Proof::Weights, &json!({}));
        run.share_new_sidecar();
        run.crash_next_pod(100);
        let mut pod = aged(run.next_pod().unwrap(), 900, false, Some("CrashLoopBackOff"));
        pod.annotations_mut()
            .insert(labels::SIDECAR_CHANGED.into(), (now() - Duration::from_secs(seconds)).to_string());
        run.observed.pod = Some(pod);
        run.reconcile_at_block(110).is_failure_with("after the rollback")
    };
    assert_eq!([359, 360].map(result), [false, true]);
}

#[test]
fn only_a_commit_that_is_dropped_for_its_version_key_prevents_a_rollback() {
    let is_refused = |reason: &str| {
        let mut run = Run::new("example/validator:1", Proof::Weights, &json!({}));
        run.reconcile_at_block(100);
        let lost = json!({
            "block": 120, "reveal_block": 130, "reveal_round": 1, "state": "lost", "problem": "", "reason": reason, "rejected": true,
        });
        run.report_commits(90, serde_json::from_value(lost).unwrap());
        run.reconcile_at_block(135);
        run.observed.history.working.as_ref().unwrap().is_refused
    };
    assert_eq!(["IncorrectWeightVersionKey", "DuplicateUids"].map(is_refused), [true, false]);
}
