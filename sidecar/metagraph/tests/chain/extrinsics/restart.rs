//! Kills the submitter after each step, and checks that a new submitter resumes from the journal.

use std::sync::Arc;

use serde_json::json;
use sidecar_metagraph::extrinsics::{OpenGate, Probe, Step, SubmitConfig, SubmitError, Submitter};

use super::lab::{Lab, alice, intent, set_weights, submit};

/// Ends the submitter after this step.
struct KillAfter(Step);

impl Probe for KillAfter {
    fn kill_after(&self, step: Step) -> bool {
        step == self.0
    }
}

const STEPS: [Step; 6] = [Step::Accepted, Step::Sending, Step::Sent, Step::Seen, Step::Included, Step::Finalized];

async fn killed_after(lab: &Lab, step: Step, key: &str) {
    let config = SubmitConfig { probe: Some(Arc::new(KillAfter(step))), ..lab.config() };
    let submitter = Submitter::spawn(config, alice(), Arc::new(OpenGate)).unwrap();
    let error = submitter.handle().submit(intent(key, set_weights(&[1], &[1]))).await.unwrap_err();
    assert!(matches!(error, SubmitError::Closed), "{step:?}: {error}");
    submitter.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_after_any_step_causes_exactly_one_submission() {
    let lab = Lab::start(&json!({}), &[]);
    for (i, step) in STEPS.into_iter().enumerate() {
        let key = format!("{step:?}");
        killed_after(&lab, step, &key).await;
        let submitter = lab.submitter();
        let receipt = submit(&submitter, &key, set_weights(&[1], &[1])).await.unwrap();
        assert!(receipt.finalized);
        submitter.shutdown().await;
        assert_eq!(lab.count("SubtensorModule", "WeightsSet").await, i + 1, "{step:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn subtensor_1787_a_kill_neither_loses_nor_repeats_a_commit_to_weights() {
    let lab = Lab::start(&json!({ "commit_reveal": true }), &[]);
    for (i, step) in [Step::Sending, Step::Sent].into_iter().enumerate() {
        let key = format!("{step:?}");
        killed_after(&lab, step, &key).await;
        let submitter = lab.submitter();
        submit(&submitter, &key, set_weights(&[1], &[1])).await.unwrap();
        submitter.shutdown().await;
        assert_eq!(lab.count("SubtensorModule", "TimelockedWeightsCommitted").await, i + 1, "{step:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kill_and_a_long_pause_cause_no_second_submission() {
    let lab = Lab::start(&json!({}), &[]);
    for (i, step) in [Step::Sending, Step::Sent, Step::Included].into_iter().enumerate() {
        let key = format!("{step:?}");
        killed_after(&lab, step, &key).await;
        // The era ends before the next submitter starts.
        lab.blocks(80);
        let submitter = lab.submitter();
        submit(&submitter, &key, set_weights(&[1], &[1])).await.unwrap();
        submitter.shutdown().await;
        assert_eq!(lab.count("SubtensorModule", "WeightsSet").await, i + 1, "{step:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_intent_without_callers_is_followed_but_not_signed_again() {
    let lab = Lab::start(&json!({}), &[]);
    killed_after(&lab, Step::Sending, "a").await;
    lab.blocks(80);
    let submitter = lab.submitter();
    // Another intent keeps the submitter busy for some blocks.
    submit(&submitter, "b", set_weights(&[2], &[1])).await.unwrap();
    submitter.shutdown().await;
    assert_eq!(lab.count("SubtensorModule", "WeightsSet").await, 1);
    assert_eq!(lab.weights(1).await, [(2, 65535)]);
}
