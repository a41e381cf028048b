//! Tests the stored history, and reading the records that earlier releases wrote.

use crds::v1alpha1::{Outcome, Proof};

use super::trial::{DIGEST, Effect, NO_WEIGHTS, OTHER_DIGEST, Run};
use super::*;

const RELEASED: &str = include_str!("../../../../../e2e/compatibility/328bdb4/operator.json");
const HISTORY_V1: &str = include_str!("../../../../../e2e/compatibility/b397633/history.v1.json");
const ROLLBACK: &str = include_str!("../../../../../e2e/compatibility/2f496c57/rollback.json");
const STATUS: &str = include_str!("../../../../../e2e/compatibility/2f496c57/status.json");
const HISTORY_V2: &str = include_str!("history.v2.json");

/// Returns a workload in the state that the operator at git commit 328bdb4 left it in.
fn upgraded(case: &str) -> Run {
    let sample = serde_json::from_str::<Value>(RELEASED).unwrap()[case].take();
    let mut run = Run::new(sample["image"].as_str().unwrap(), Proof::Ready, &json!({}));
    run.workload.spec.updates = serde_json::from_value(sample["updates"].clone()).unwrap();
    run.workload.status.watchdog = serde_json::from_value(sample["watchdog"].clone()).unwrap();
    run.observed.pod = serde_json::from_value(sample["pod"].clone()).unwrap();
    let weights = sample["watchdog"]["newestWeightsBlock"].as_u64().unwrap();
    run.chain().block = weights + 15;
    run.chain().neurons[0].last_update = weights;
    run.records = sample["configMaps"].clone();
    run.load_history();
    run.publish("1.5.0", OTHER_DIGEST);
    run
}

#[test]
fn an_upgrade_from_328bdb4_restarts_no_program() {
    for (case, phase, results) in [
        ("release on trial", Phase::OnTrial, vec![Outcome::Proven, Outcome::Proven, Outcome::Trial]),
        ("release proven", Phase::Working, vec![Outcome::Proven, Outcome::Proven]),
        ("release rolled back", Phase::Working, vec![Outcome::Proven, Outcome::Final]),
        ("edit on trial", Phase::OnTrial, vec![Outcome::Proven, Outcome::Trial]),
        ("edit rolled back", Phase::Working, vec![Outcome::Proven, Outcome::Final]),
    ] {
        let mut run = upgraded(case);
        let settled = run.settle(0);
        let found: Vec<_> = settled.lifecycle.history.iter().map(|entry| entry.result).collect();
        assert_eq!((settled.lifecycle.phase, found), (Some(phase), results), "{case}");
        let kinds_now = kinds(&settled.steps);
        assert!(matches!(kinds_now.strip_prefix(&LASTING), Some([] | ["settings"])), "{case}: {kinds_now:?}");
        let with_sidecar = kinds(&plan(&run.workload, &run.observed, &image("example/sidecar:2"), now()).steps);
        let added = &with_sidecar[LASTING.len()..];
        assert!(matches!(added, ["settings"] | ["settings", "restart sidecar"]), "{case}: {with_sidecar:?}");
    }
}

#[test]
fn trials_of_328bdb4_continue_and_its_failures_are_final() {
    assert_eq!(upgraded("release on trial").set_weights_at_block(140), Effect::Proven(Proof::Weights));
    assert_eq!(upgraded("edit on trial").reconcile_at_block(9000), Effect::failed(NO_WEIGHTS));

    let mut proven = upgraded("release proven");
    proven.request(labels::UNDO);
    for mut run in std::iter::once(proven)
        .chain(["release undone, pod still runs", "release rolled back"].into_iter().map(upgraded))
    {
        run.assert_image_current(0, "UpdateFailed", "undo");
        run.prove_next_pod(300);
        assert_eq!(run.set_weights_at_block(9000), Effect::None);
        assert_eq!(run.reconcile_at_block(90_000), Effect::None);
        assert!(run.next_image().unwrap().ends_with(DIGEST));
    }
    assert_eq!(upgraded("edit rolled back").set_weights_at_block(9000), Effect::None);
}

#[test]
fn update_of_328bdb4_does_not_return_if_the_history_is_removed() {
    let mut run = upgraded("release on trial");
    assert_eq!(run.set_weights_at_block(140), Effect::Proven(Proof::Weights));
    run.records["updates"]["updates.v1.json"] = json!(r#"{"update": {"template": "a", "image": "outdated"}}"#);
    let installed = run.observed.history.updates.clone();
    run.records["last-good"].as_object_mut().unwrap().remove("history.v2.json").unwrap();
    run.load_history();
    assert_eq!(run.observed.history.updates, installed);
}

#[test]
fn version_2_opens_whole() {
    let mut run = Run::with_edited_image();
    let pod = json!(run.observed.pod).to_string();
    let last_good = json!({ "history.v2.json": HISTORY_V2, "pod.json": pod, "previous.json": pod });
    run.records = json!({ "last-good": last_good });
    run.load_history();
    assert_eq!(json!(run.observed.history), serde_json::from_str::<Value>(HISTORY_V2).unwrap());
}

#[test]
fn version_1_opens_whole_and_a_newer_version_stays_untouched() {
    let mut sample: Value = serde_json::from_str(HISTORY_V1).unwrap();
    let mut released = Run::with_edited_image();
    let pod = json!(released.observed.pod).to_string();
    // The sample has no pods.
    let last_good = json!({ "history.v1.json": HISTORY_V1, "pod.json": pod, "previous.json": pod });
    released.records = json!({ "last-good": last_good });
    released.load_history();
    assert_eq!(released.observed.unreadable_history, None);
    for working in ["working", "previous"] {
        (sample[working]["has_stopped"], sample[working]["copy"]) = (json!(false), Value::Null);
    }
    for entry in sample["entries"].as_array_mut().unwrap() {
        entry["needs_empty_environment"] = json!(false);
    }
    sample["clean"] = Value::Null;
    // Drop `ready` from the sample, because a waiting release does not wait for weights.
    sample["waiting"].as_object_mut().unwrap().remove("ready");
    assert_eq!(json!(released.observed.history), sample);

    let mut run = upgraded("edit on trial");
    run.records["last-good"]["history.v3.json"] = json!("{}");
    run.load_history();
    assert_eq!(kinds(&steps(&run.workload, &run.observed)), LASTING);
}

#[test]
fn history_and_status_of_2f496c57_open_whole() {
    let objects = serde_json::from_str::<Value>(ROLLBACK).unwrap()["items"].take();
    let data = |suffix: &str| {
        let is_named = |object: &&Value| object["metadata"]["name"].as_str().unwrap().ends_with(suffix);
        &objects.as_array().unwrap().iter().find(is_named).unwrap()["data"]
    };
    let mut run = Run::with_edited_image();
    run.records = json!({ "last-good": data("-last-good"), "updates": data("-updates") });
    run.load_history();
    let history: Value = serde_json::from_str(data("-last-good")["history.v2.json"].as_str().unwrap()).unwrap();
    assert_eq!((json!(run.observed.history), run.observed.unreadable_history), (history, None));

    let others: serde_json::Map<_, _> = serde_json::from_str(STATUS).unwrap();
    for stored in others.values().chain([&objects[0]["status"]]) {
        let read = json!(serde_json::from_value::<crds::v1alpha1::WorkloadStatus>(stored.clone()).unwrap());
        assert_eq!([&read["week"], &read["requests"]], [&stored["week"], &stored["requests"]]);
    }
}

#[test]
fn weeks_with_peers_and_burn_open_whole() {
    let text = include_str!("../../../../../e2e/compatibility/70e15b6f/status.json");
    for stored in serde_json::from_str::<serde_json::Map<_, _>>(text).unwrap().values() {
        let status: crds::v1alpha1::WorkloadStatus = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(json!([status.week, status.requests]), json!([stored["week"], stored["requests"]]));
        assert_eq!(status.epochs().print(), stored["week"]["epochs"]);
    }
}
