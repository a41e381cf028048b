//! Tests that neither a rollback nor `undo` brings back a sidecar that cannot read the group's state.

use crds::v1alpha1::Proof;
use sidecar_util::http::{GroupStatus, SignerState};

use super::trial::{Effect, NO_WEIGHTS, Run, sidecar};
use super::*;

const OLD: &str = "example/sidecar:0";

/// An edit on trial, which has brought a new sidecar with it. The sidecar reports this version of the state.
fn edit_with_new_sidecar(state_version: u16) -> Run {
    let mut run = Run::with_edited_image();
    let working = Arc::make_mut(&mut run.observed.history.working.as_mut().unwrap().pod);
    crate::resources::sidecar::replace_image(working, OLD);
    working.annotations_mut().insert(labels::SIDECAR_IMAGE.into(), OLD.into());
    let group = Some(GroupStatus { state_version, ..GroupStatus::default() });
    run.observed.sidecar = PollResult::Status(Arc::new(StatusBody { group, ..sidecar(SignerState::Held) }));
    run.reconcile_at_block(100);
    run
}

fn is_told_of_its_trial(run: &Run, sidecar: &str) -> bool {
    let has_file =
        |step: &Step| matches!(step, Step::Settings(map) if json!(map.data)["settings.trial.json"].is_string());
    plan(&run.workload, &run.observed, &image(sidecar), now()).steps.iter().any(has_file)
}

/// Returns the images of the next pod's program and sidecar.
fn next_images(run: &Run) -> [String; 2] {
    [run.next_image().unwrap(), sidecar_of(&run.next_pod().unwrap()).image.clone().unwrap()]
}

#[test]
fn sidecar_is_told_of_its_trial_from_before_its_start_until_it_has_passed() {
    let mut run = edit_with_new_sidecar(2);
    assert!(is_told_of_its_trial(&run, IMAGE));
    assert!(is_told_of_its_trial(&run, OLD), "the upgrade was reverted, but the new sidecar still runs");
    assert_eq!(run.set_weights_at_block(142), Effect::Proven(Proof::Weights));
    assert!(!is_told_of_its_trial(&run, IMAGE));
    assert!(is_told_of_its_trial(&run, "example/sidecar:2"));
}

#[test]
fn failed_trial_brings_the_old_sidecar_back_only_if_it_can_read_the_state() {
    for (state_version, expected) in [(2, OLD), (3, IMAGE)] {
        let mut run = edit_with_new_sidecar(state_version);
        assert_eq!(run.reconcile_at_block(1000), Effect::failed(NO_WEIGHTS));
        assert_eq!(next_images(&run), ["example/validator:1", expected]);
    }
}

#[test]
fn undo_keeps_a_sidecar_that_has_passed_its_trial() {
    let mut run = edit_with_new_sidecar(2);
    run.set_weights_at_block(142);
    run.request(labels::UNDO);
    assert!(run.reconcile_at_block(143).is_failure_with("undo"));
    assert_eq!(next_images(&run), ["example/validator:1", IMAGE]);
}

#[test]
fn later_sidecar_is_still_rolled_back() {
    let mut run = edit_with_new_sidecar(3);
    // The trial ends without a report of the version, and the next sidecar makes the next report.
    let report = std::mem::replace(&mut run.observed.sidecar, PollResult::Status(Arc::new(sidecar(SignerState::Held))));
    assert_eq!(run.set_weights_at_block(142), Effect::Proven(Proof::Weights));
    run.observed.sidecar = report;
    run.observed.pod.as_mut().unwrap().annotations_mut().insert(labels::SIDECAR_IMAGE.into(), "later".into());
    run.reconcile_at_block(143);
    assert_eq!(run.observed.history.working.unwrap().revision().shared.sidecar, IMAGE);
}
