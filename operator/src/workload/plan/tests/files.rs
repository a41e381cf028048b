//! Tests that older code is never given the only copy of files that newer code has written.

use crds::v1alpha1::Proof;
use crds::v1alpha1::files::CONTAINER;

use super::trial::{Effect, Run};
use super::*;
use crate::fixtures::state_switch;

/// Returns a validator with `spec.state` that has set weights with image 1.
fn working(watchdog: &Value) -> Run {
    let mut run = Run::new("example/validator:1", Proof::Weights, watchdog);
    run.workload.spec.state = serde_json::from_value(json!({ "path": "/state" })).unwrap();
    run.prove_next_pod(100);
    run
}

impl Run {
    pub(super) fn edit_image(&mut self, tag: u8) {
        let containers = json!({ "containers": [{ "name": "main", "image": format!("example/validator:{tag}") }] });
        self.workload.spec.template.spec = serde_json::from_value(containers).unwrap();
    }

    /// Reconciles `seconds` later, and returns the code version and the ID that the next pod passes to
    /// `state switch`.
    fn next_state_switch(&mut self, seconds: u64) -> Option<(String, String)> {
        self.settle(seconds);
        let command = state_switch(&self.next_pod()?)?;
        let (code, id) = command.split_once("--to=")?.1.split_once(' ')?;
        Some((code.into(), id.into()))
    }
}

#[test]
fn one_copy_serves_a_trial_its_hotfix_its_rollback_and_its_return() {
    let mut run = working(&json!({}));
    assert_eq!(run.next_state_switch(0), None);
    run.edit_image(2);
    let (code, id) = run.next_state_switch(0).unwrap();
    assert_eq!(code, "new");
    run.start_next_pod();
    run.edit_image(3);
    assert_eq!(run.next_state_switch(1), Some(("new".into(), id.clone())));
    run.crash_next_pod(110);
    assert_eq!(run.next_state_switch(2), Some(("old".into(), id.clone())));
    run.crash_next_pod(120);
    assert_eq!(run.next_state_switch(3), Some(("returning".into(), id)));
}

#[test]
fn plain_start_looks_for_a_wipe_and_mounts_nothing_new() {
    let mut run = working(&json!({}));
    run.settle(0);
    let pod = run.next_pod().unwrap();
    assert_eq!(state_switch(&pod).unwrap(), "state switch --dir=/var/lib/mycelium-state");
    assert!(!json!(pod.spec.unwrap().containers).to_string().contains(".mycelium-state"));
}

#[test]
fn a_retry_gets_a_new_copy() {
    let mut run = working(&json!({}));
    run.edit_image(2);
    let (_, first) = run.next_state_switch(9).unwrap();
    run.crash_next_pod(110);
    run.prove_next_pod(140);
    assert_eq!(run.next_state_switch(0), None);
    run.works_until_retry(140);
    assert!(run.next_state_switch(0).is_some_and(|(code, id)| code == "new" && id != first));
}

#[test]
fn undo_during_a_trial_treats_the_files_as_a_rollback_does() {
    for (watchdog, code) in [(json!({}), "old"), (json!({ "restoreFiles": false }), "undone")] {
        let mut run = working(&watchdog);
        run.edit_image(2);
        let (_, id) = run.next_state_switch(0).unwrap();
        run.start_next_pod();
        run.settle(0);
        run.request(labels::UNDO);
        assert_eq!(run.next_state_switch(1), Some((code.into(), id)));
    }
}

#[test]
fn undo_after_the_trial_restores_files_only_on_request() {
    for (setting, restores, code) in [(true, false, "undone"), (true, true, "old"), (false, true, "old")] {
        let mut run = working(&json!({ "restoreFiles": setting }));
        run.edit_image(2);
        let (_, id) = run.next_state_switch(0).unwrap();
        run.prove_next_pod(140);
        assert_eq!(run.next_state_switch(0), None);
        run.request(labels::UNDO);
        if restores {
            run.request(labels::RESTORE_FILES);
        }
        assert_eq!(run.next_state_switch(1), Some((code.into(), id)));
    }
}

#[test]
fn the_same_code_and_the_field_copy_and_restore_nothing() {
    let (mut edited, mut off) = (working(&json!({})), working(&json!({ "copyFiles": false })));
    edited.workload.spec.sidecar.log = Some("debug".into());
    off.edit_image(2);
    for run in [&mut edited, &mut off] {
        assert_eq!(run.next_state_switch(0), None);
        run.crash_next_pod(110);
        assert_eq!(run.next_state_switch(0), None);
    }
}

#[test]
fn a_trial_that_an_earlier_operator_has_begun_continues_without_a_restart() {
    let mut run = working(&json!({}));
    run.edit_image(2);
    // This pod lacks the `state switch` container, and the history does not record a copy.
    run.observed.pod = Some(super::trial::ready_pod(&run.workload));
    assert_eq!(run.reconcile_at_block(101), Effect::None);
    assert_eq!(run.set_weights_at_block(140), Effect::Proven(Proof::Weights));
    assert_eq!(run.reconcile_at_block(141), Effect::None);
}

#[test]
fn files_that_must_match_a_database_are_copied_and_never_exchanged() {
    let mut run = working(&json!({ "restoreFiles": false }));
    run.edit_image(2);
    let (_, id) = run.next_state_switch(0).unwrap();
    run.crash_next_pod(110);
    assert_eq!(run.next_state_switch(2), Some(("undone".into(), id.clone())));
    run.crash_next_pod(120);
    assert_eq!(run.next_state_switch(3), Some(("new".into(), id)));
}

#[test]
fn standby_gets_its_checkpoint_before_its_files_are_copied() {
    let mut run = working(&json!({}));
    run.workload.spec.replicas = 3;
    run.edit_image(2);
    let (_, id) = run.next_state_switch(0).unwrap();
    let containers = run.next_pod().unwrap().spec.unwrap().init_containers.unwrap();
    assert!(containers.iter().map(|one| &one.name).eq([
        "sidecar",
        "mycelium-restore",
        CONTAINER,
        "mycelium-checkpoint"
    ]));
    let settings = run.next_variable("mycelium-checkpoint", sidecar_data::Settings::VARIABLE).unwrap();
    assert!(settings.contains(id.trim_start_matches("--id=")), "{settings}");
}
