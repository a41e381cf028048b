//! Tests that a restored workload starts with the revision that wrote its data, and that migration instructions apply
//! only once.

use std::collections::BTreeMap;

use crds::v1alpha1::first_start::remove_instructions;
use crds::v1alpha1::restore::{REVISIONS, Revisions};

use super::source::{proven, with_source};
use super::trial::{DIGEST, OTHER_DIGEST, Run};
use super::updates::following;
use super::*;
use crate::model::revision::Revision;

impl Run {
    /// Replaces the history as `backup all` and `restore all` do, and starts the first pod.
    fn back_up_and_restore(&mut self) {
        let data = serde_json::from_value(self.records["last-good"].clone()).unwrap();
        let containers = self.workload.spec.template.spec.read().containers.into_iter();
        let templates: BTreeMap<_, _> = containers.map(|one| (one.name, one.image.unwrap())).collect();
        let saved = json!(Revisions::read(&data, &templates).unwrap()).to_string();
        self.records = json!({ "last-good": { REVISIONS: saved } });
        self.workload.status = crds::v1alpha1::WorkloadStatus::default();
        self.load_history();
        self.start_next_pod();
    }
}

#[test]
fn saved_commit_runs_first_and_an_undone_one_never() {
    let mut run = proven(json!({}));
    for (commit, block) in [("b", 140), ("c", 180)] {
        run.push(commit);
        run.prove_next_pod(block);
    }
    run.request(labels::UNDO);
    run.reconcile_at_block(181);
    run.prove_next_pod(220);
    run.back_up_and_restore();
    run.reconcile_at_block(230);
    run.assert_image_current(0, "UpdateFailed", "undone before the backup");
    run.push("d");
    assert_eq!(run.next_commits()[0], "main@b");
    run.set_weights_at_block(260);
    assert_eq!(run.next_commits()[0], "main@d");
}

#[test]
fn saved_digest_runs_first_also_during_a_trial_and_without_updates() {
    let (mut on_trial, mut unfollowed) = (following(json!({}), "1.5.0"), following(Value::Null, "1.5.0"));
    on_trial.reconcile_at_block(100);
    on_trial.start_next_pod();
    on_trial.reconcile_at_block(101);
    for (run, digest) in [(&mut on_trial, OTHER_DIGEST), (&mut unfollowed, DIGEST)] {
        run.back_up_and_restore();
        assert!(run.next_image().unwrap().ends_with(&format!("validator:1.5.0@{digest}")), "{:?}", run.next_image());
    }
}

#[test]
fn stored_record_of_version_1_opens() {
    let stored = r#"{"images":[{"template":"db:1","image":"db:1@sha256:1"}],"updates":[{"template":"a","image":"a:2"}],
        "undone":[[{"template":"a","image":"a:3"}]]}"#;
    let mut run = proven(json!({}));
    run.records = json!({ "last-good": { "restored.v1.json": stored } });
    run.load_history();
    let history = &run.observed.history;
    assert_eq!(history.restored_images.as_ref().unwrap()[0].image, "db:1@sha256:1");
    assert_eq!((&*history.updates[0].image, &*history.entries[0].images[0]), ("a:2", "a:3"));
}

#[test]
fn instructions_of_a_migration_are_removed_without_a_restart() {
    let migrating = |spec: &mut Value| {
        spec["source"]["initialCommit"] = json!("a");
        let pod = &mut spec["template"]["spec"];
        pod["volumes"] = json!([{ "name": "first-start", "configMap": { "name": "validator-v-state-restored" } }]);
        pod["containers"][0]["volumeMounts"] = json!([{ "name": "first-start", "mountPath": "/gate" }]);
    };
    let finished = with_source(|spec| {
        migrating(spec);
        remove_instructions(spec);
    });
    assert_eq!(finished.spec, with_source(|_| {}).spec);
    let revision = |workload: Workload, is_in_first_start| {
        let mut run = proven(json!({}));
        run.workload = Workload { spec: workload.spec, is_in_first_start, ..run.workload };
        run.reconcile_at_block(101);
        Revision::of(&run.next_pod().unwrap())
    };
    let finished = revision(finished, false);
    assert_ne!(revision(with_source(migrating), false), finished);
    assert_eq!(revision(with_source(migrating), true), finished);
}
