//! Tests that a running validator that does not set weights is only stopped when its last weights are about to expire.

use crds::v1alpha1::{DeadlineRule, Proof};

use super::trial::{Effect, NO_WEIGHTS, OTHER_DIGEST, Run};
use super::updates::following;
use super::*;
use crate::probes::chains::Problem;

/// An activity cutoff of 14 epochs. The old revision needs one epoch to set weights, and another is kept as a margin.
const CUTOFF: u64 = 560;

impl Run {
    pub(super) fn with_cutoff(mut self, blocks: u64) -> Self {
        self.chain().limits.activity_cutoff = blocks;
        self
    }

    /// Returns the block of the pod's deadline, and the rule that set it.
    pub(super) fn deadline_and_rule(&self) -> (u64, DeadlineRule) {
        (self.deadline().unwrap(), self.workload.status.watchdog.as_ref().unwrap().deadline_rule.unwrap())
    }

    /// Lets the new pod reach its deadline without weights, and the old pod work until the retry. Returns the length of
    /// the retry's trial, and the rule that set its deadline.
    fn next_trial(&mut self) -> (u64, DeadlineRule) {
        let end = self.deadline().unwrap();
        assert_eq!(self.reconcile_at_block(end - 1), Effect::None);
        assert_eq!(self.reconcile_at_block(end), Effect::failed(NO_WEIGHTS));
        self.start_next_pod();
        self.reconcile_at_block(end);
        self.set_weights_at_block(end + 6);
        let start = self.works_until_retry(end + 6).unwrap();
        self.start_next_pod();
        self.reconcile_at_block(start);
        (self.deadline_and_rule().0 - start, self.deadline_and_rule().1)
    }
}

#[test]
fn a_trial_ends_in_time_for_the_old_program_to_replace_its_weights() {
    for (warm_up, end) in [(0, 570), (120, 470)] {
        let mut run = Run::with_edited_image().with_cutoff(CUTOFF);
        run.workload.status.watchdog.as_mut().unwrap().warm_up_blocks = Some(warm_up);
        run.report_slow_endpoint();
        run.reconcile_at_block(100);
        assert_eq!(run.deadline_and_rule(), (end, DeadlineRule::WeightsExpire));
        assert_eq!(run.reconcile_at_block(end - 1), Effect::None);
        assert_eq!(run.reconcile_at_block(end), Effect::failed(NO_WEIGHTS));
    }
}

#[test]
fn a_release_with_a_warm_up_of_half_the_cutoff_passes_its_first_trial() {
    let mut run = Run::with_edited_image().with_cutoff(CUTOFF);
    assert_eq!(run.reconcile_at_block(100), Effect::None);
    assert_eq!(run.reconcile_at_block(379), Effect::None);
    assert_eq!(run.set_weights_at_block(380), Effect::Proven(Proof::Weights));
}

#[test]
fn a_second_silent_pod_does_not_move_the_expiry() {
    let mut run = Run::with_edited_image().with_cutoff(CUTOFF);
    run.reconcile_at_block(100);
    run.workload.spec.sidecar.log = Some("debug".into());
    assert_eq!(run.reconcile_at_block(400), Effect::Disrupted(DisruptionReason::Edit));
    run.start_next_pod();
    run.reconcile_at_block(401);
    assert_eq!(run.deadline_and_rule(), (570, DeadlineRule::WeightsExpire));
}

#[test]
fn the_trial_counts_from_its_start_if_the_old_program_had_stopped() {
    let mut run = Run::new("example/validator:1", Proof::Weights, &json!({})).with_cutoff(CUTOFF);
    run.reconcile_at_block(100);
    run.reconcile_at_block(400);
    // Restarting the pod does not make it work.
    run.start_next_pod();
    run.reconcile_at_block(401);
    run.workload.spec.sidecar.log = Some("debug".into());
    run.start_next_pod();
    run.reconcile_at_block(410);
    assert_eq!(run.deadline_and_rule(), (410 + 480, DeadlineRule::OldPodStopped));

    let mut expired = Run::with_edited_image().with_cutoff(CUTOFF);
    expired.reconcile_at_block(9000);
    assert_eq!(expired.deadline_and_rule(), (9000 + 480, DeadlineRule::OldPodStopped));
}

#[test]
fn the_program_gets_its_usual_time_after_an_outage() {
    let mut run = Run::with_edited_image().with_cutoff(CUTOFF);
    run.reconcile_at_block(100);
    run.observed.chain.problem = Some(Problem { reason: "EndpointDown", message: String::new() });
    assert_eq!(run.reconcile_at_block(500), Effect::None);
    assert_eq!(run.reconcile_at_block(600), Effect::None);
    run.observed.chain.problem = None;
    run.reconcile_at_block(601);
    assert_eq!(run.deadline_and_rule(), (661, DeadlineRule::WarmUp));
}

#[test]
fn only_the_retries_of_a_short_trial_are_longer() {
    let retries = |cutoff: u64, watchdog: Value| {
        let mut run = Run::new("example/validator:2", Proof::Weights, &watchdog).with_cutoff(cutoff);
        run.reconcile_at_block(100);
        [(); 3].map(|()| run.next_trial())
    };
    assert_eq!(retries(CUTOFF, json!({})), [(480, DeadlineRule::WeightsExpire); 3]);
    assert_eq!(retries(180, json!({})), [200, 400, 560].map(|blocks| (blocks, DeadlineRule::LongerRetry)));
    assert_eq!(retries(180, json!({ "trialEpochs": 2 })), [(100, DeadlineRule::TrialEpochs); 3]);
}

#[test]
fn a_crash_is_judged_at_once_and_names_its_rule() {
    let mut run = Run::with_edited_image().with_cutoff(CUTOFF);
    run.observed.pod = Some(aged(run.next_pod().unwrap(), 59, false, Some("CrashLoopBackOff")));
    assert_eq!(run.reconcile_at_block(100), Effect::None);
    let status = run.workload.status.watchdog.clone().unwrap();
    assert_eq!(status.deadline_rule, Some(DeadlineRule::Failing));
    assert_eq!(status.deadline_time.unwrap().0, now() + Duration::from_secs(1));
    run.crash_next_pod(101);
}

#[test]
fn a_release_waits_for_a_rollback_only_if_the_weights_are_about_to_expire() {
    let next_release = |failed_at: u64| {
        let mut run = following(json!({}), "1.5.0").with_cutoff(CUTOFF);
        run.reconcile_at_block(101);
        run.crash_next_pod(failed_at);
        run.start_next_pod();
        run.reconcile_at_block(failed_at + 1);
        run.publish("1.5.0", &OTHER_DIGEST.replace("22", "33"));
        [run.reconcile_at_block(failed_at + 2), run.set_weights_at_block(failed_at + 10)]
    };
    assert_eq!(
        next_release(110),
        [Effect::Disrupted(DisruptionReason::Release), Effect::Disrupted(DisruptionReason::Release)]
    );
    assert_eq!(next_release(590), [Effect::None, Effect::Disrupted(DisruptionReason::Release)]);
}

/// Returns a working validator at block 100 that has `watchdog.restartBeforeCutoff` enabled.
fn with_restart_before_cutoff(watchdog: &Value) -> Run {
    let mut run = Run::new("example/validator:1", Proof::Weights, watchdog).with_cutoff(CUTOFF);
    run.workload.spec.watchdog.restart_before_cutoff = Some(true);
    run.reconcile_at_block(100);
    run
}

#[test]
fn a_hung_validator_is_restarted_once_before_its_weights_expire() {
    let mut run = with_restart_before_cutoff(&json!({}));
    assert_eq!(run.reconcile_at_block(569), Effect::None);
    assert_eq!(run.reconcile_at_block(570), Effect::Disrupted(DisruptionReason::Stalled));
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(571), Effect::None);
    assert_eq!(run.reconcile_at_block(570 + CUTOFF), Effect::None);
    assert_eq!(run.reconcile_at_block(571 + CUTOFF), Effect::Disrupted(DisruptionReason::Stalled));
    run.start_next_pod();
    run.reconcile_at_block(1140);
    run.set_weights_at_block(1150);
    assert_eq!(run.deadline_and_rule(), (1150 + 480, DeadlineRule::RestartBeforeCutoff));
    assert_eq!(
        with_restart_before_cutoff(&json!({ "restartAfterEpochs": 2 })).deadline_and_rule(),
        (200, DeadlineRule::RestartAfterEpochs)
    );
}

#[test]
fn a_slow_validator_is_not_taken_for_a_hung_one() {
    let mut run = with_restart_before_cutoff(&json!({}));
    run.workload.status.watchdog.as_mut().unwrap().interval_blocks = None;
    for block in [500, 900, 1300] {
        assert_eq!(run.reconcile_at_block(block - 1), Effect::None, "{block}");
        assert_eq!(run.set_weights_at_block(block), Effect::None, "{block}");
    }
    run.observed.chain.problem = Some(Problem { reason: "EndpointDown", message: String::new() });
    assert_eq!(run.reconcile_at_block(2500), Effect::None);
    run.observed.chain.problem = None;
    assert_eq!(run.reconcile_at_block(2600), Effect::None);
    assert_eq!(run.reconcile_at_block(3000), Effect::None);
}

#[test]
fn a_release_that_crashed_is_retried_once_the_old_one_has_set_weights() {
    let mut run = following(json!({}), "1.5.0").with_cutoff(CUTOFF);
    run.reconcile_at_block(101);
    run.crash_next_pod(110);
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(111), Effect::None);
    assert_eq!(run.reconcile_at_block(199), Effect::None);
    assert_eq!(run.set_weights_at_block(200), Effect::Disrupted(DisruptionReason::Release));
}

#[test]
fn an_unreadable_metagraph_neither_rolls_back_nor_holds_up_a_release() {
    let is_disrupted = |mut run: Run| {
        run.observed.chain.metagraph = None;
        run.observed.chain.problem = Some(Problem { reason: "MetagraphUnreadable", message: String::new() });
        matches!(run.settle(100_000).steps.pop(), Some(Step::Disrupt(_)))
    };
    assert!(!is_disrupted(Run::with_edited_image()));
    assert!(is_disrupted(following(json!({}), "1.5.0")));
}
