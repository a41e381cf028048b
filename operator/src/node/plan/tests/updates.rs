//! When an update starts, and what follows from its result.

use crds::v1alpha1::Proof;

use super::trial::{DIGEST, IDLE, OTHER_DIGEST, Run, pulled, ready_pod};
use super::*;
use crate::model::feed::{FeedProblem, Release};
use crate::resources::update_record::UpdateRecord;

/// A proven pod with `DIGEST`, whose registry has `OTHER_DIGEST` under the tag. The weights are fresh.
fn following(updates: Value, tag: &str) -> Run {
    let mut run = Run::new("example/validator:1.5.0", Proof::Ready, &json!({}));
    run.observed.pod = Some(pulled(ready_pod(&run.node), &format!("docker.io/example/validator@{DIGEST}")));
    assert_eq!([run.weights_at(60), run.weights_at(100)], ["Ready", "Weights"]);
    run.node.spec.updates = serde_json::from_value(updates).unwrap();
    run.observed.registry.answer = Some(Ok(Release { tag: tag.into(), digest: OTHER_DIGEST.into() }));
    run
}

impl Run {
    /// Reconciles some seconds later, and returns reason and message of `ImageCurrent`.
    fn update_after(&mut self, seconds: u64) -> String {
        let plan = plan(&self.node, &self.observed, &image(IMAGE), now() + Duration::from_secs(seconds));
        for step in plan.steps {
            if let Step::Updates(record) = step {
                self.observed.update_record = UpdateRecord::read(&record);
            }
        }
        let verdict = plan.updates.unwrap().verdict.unwrap();
        format!("{}: {}", verdict.reason, verdict.message)
    }

    #[track_caller]
    fn expect(&mut self, seconds: u64, reason: &str, words: &str) {
        let found = self.update_after(seconds);
        assert!(found.starts_with(reason) && found.contains(words), "{found}");
    }

    fn start_next_pod(&mut self) {
        let mut pod = aged(self.next_pod().unwrap(), 600, true, None);
        pod.metadata.creation_timestamp = ready_pod(&self.node).metadata.creation_timestamp;
        pod.metadata.uid = pod.spec.as_ref().unwrap().containers[0].image.clone();
        self.observed.pod = Some(pod);
    }
}

#[test]
fn to_turn_updates_on_pins_the_image_and_replaces_no_pod() {
    let mut run = following(json!({}), "1.5.0");
    run.observed.registry.answer = Some(Ok(Release { tag: "1.5.0".into(), digest: DIGEST.into() }));
    run.expect(0, "AsExpected", "");
    assert_eq!(kinds(&steps(&run.node, &run.observed)), LASTING);
    assert!(run.next_image().unwrap().ends_with(DIGEST));

    run.observed.last_good.as_mut().unwrap().images.clear();
    run.observed.pod = Some(pulled(ready_pod(&run.node), &format!("mirror.example/validator@{DIGEST}")));
    run.expect(0, "AsExpected", "");
}

#[test]
fn an_update_starts_right_after_weights_or_when_they_have_stopped() {
    let at = |block: u64| {
        let mut run = following(json!({}), "1.5.0");
        run.chain().block = block;
        run.update_after(0).split(':').next().unwrap().to_owned()
    };
    assert_eq!([110, 111, 160, 161].map(at), ["Updating", "UpdatePending", "UpdatePending", "Updating"]);
}

#[test]
fn a_good_update_stays_until_the_template_names_another_image() {
    let mut run = following(json!({ "versions": "^1" }), "v1.6.0");
    run.expect(0, "Updating", "");
    assert_eq!(run.at(101), "Edit");
    let updated = format!("docker.io/example/validator:v1.6.0@{OTHER_DIGEST}");
    run.start_next_pod();
    assert_eq!([run.at(102), run.weights_at(140)], ["", "Weights"]);
    run.expect(0, "AsExpected", "");
    run.observed.update_record = None;
    assert_eq!(run.next_image().unwrap(), updated, "a lost record is no reason to run old code");

    run.observed.registry.answer = Some(Ok(Release { tag: "1.5.0".into(), digest: DIGEST.into() }));
    run.expect(0, "ImageNotFound", "no longer has the tag `v1.6.0`");
    assert_eq!(run.next_image().unwrap(), updated);
    run.node.spec.template = validator(|_| {}).spec.template;
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
}

#[test]
fn a_failed_digest_is_not_tried_again_and_the_next_one_is() {
    let mut run = following(json!({}), "1.5.0");
    run.expect(0, "Updating", "");
    run.start_next_pod();
    assert_eq!([run.at(101), run.at(161)], ["", IDLE]);
    run.expect(0, "UpdateFailed", "delete configmap validator-v1-updates");
    assert_eq!(run.at(162), "Rollback");
    assert!(run.next_image().unwrap().ends_with(DIGEST));
    run.start_next_pod();
    run.at(163);
    run.weights_at(180);
    run.expect(1_000_000, "UpdateFailed", IDLE);
    run.observed.registry.answer = Some(Ok(Release { tag: "1.5.0".into(), digest: OTHER_DIGEST.replace("22", "33") }));
    run.expect(0, "Updating", "3333");
}

#[test]
fn an_image_that_could_not_be_pulled_gets_another_try() {
    let mut run = following(json!({}), "1.5.0");
    let good = run.observed.pod.clone();
    run.expect(0, "Updating", "");
    run.observed.pod = Some(aged(run.next_pod().unwrap(), 60, false, Some("ImagePullBackOff")));
    run.at(101);
    run.expect(0, "UpdateFailed", "next try at");
    run.observed.pod = good;
    run.at(102);
    run.expect(6 * 3600 - 1, "UpdateFailed", "");
    run.expect(6 * 3600, "Updating", "");
}

#[test]
fn an_update_waits_for_delay_window_and_approval() {
    let mut run = following(json!({ "delaySeconds": 100 }), "1.5.0");
    run.expect(0, "UpdatePending", "until 1970-01-02T03:48:20Z");
    run.expect(99, "UpdatePending", "");
    run.expect(100, "Updating", "");

    let mut run = following(json!({ "requireApproval": true, "approvedDigest": DIGEST }), "1.5.0");
    run.expect(0, "AwaitingApproval", OTHER_DIGEST);
    run.node.spec.updates.as_mut().unwrap().approved_digest = Some(OTHER_DIGEST.into());
    run.expect(0, "Updating", "");

    // It is Friday, 03:46.
    for (days, start, end, is_open) in [
        (json!([]), "03:46", "03:47", true),
        (json!([]), "01:00", "03:46", false),
        (json!(["Thu"]), "03:00", "04:00", false),
        (json!(["Thu"]), "22:00", "04:00", true),
        (json!(["Fri"]), "22:00", "04:00", false),
        (json!(["Fri"]), "00:00", "00:00", true),
    ] {
        let mut run = following(json!({ "window": { "days": days, "start": start, "end": end } }), "1.5.0");
        assert_eq!(run.update_after(0).starts_with("Updating"), is_open, "{days} {start} {end}");
    }
}

#[test]
fn an_update_does_not_join_another_change() {
    let mut run = following(json!({}), "1.5.0");
    run.node.spec.sidecar.log = Some("debug".into());
    run.expect(0, "UpdatePending", "matches the spec");
    run.start_next_pod();
    run.expect(0, "UpdatePending", "has shown that it works");
}

#[test]
fn bad_settings_and_a_bad_registry_leave_the_pod_alone() {
    for (updates, words) in [
        (json!({ "versions": "latest" }), "updates.versions: `latest` is no range"),
        (json!({ "container": "typo" }), "no container `typo`"),
    ] {
        let mut run = following(updates, "1.5.0");
        run.expect(0, "InvalidField", words);
        assert_eq!(kinds(&steps(&run.node, &run.observed)), LASTING);
    }
    let mut run = following(json!({}), "1.5.0");
    run.observed.registry.answer =
        Some(Err(FeedProblem { reason: reason::REGISTRY_UNREACHABLE, message: "down".into() }));
    run.expect(0, "RegistryUnreachable", "down");
    assert_eq!(kinds(&steps(&run.node, &run.observed)), LASTING);
}

#[test]
fn a_proven_update_that_is_undone_is_not_installed_again() {
    let mut run = following(json!({}), "1.5.0");
    run.expect(0, "Updating", "");
    run.start_next_pod();
    assert_eq!([run.at(102), run.weights_at(140)], ["", "Weights"]);
    run.request(labels::UNDO);
    assert!(run.at(141).contains("undo"));
    run.expect(0, "UpdateFailed", "undo");
    assert_eq!(run.at(142), "Rollback");
    assert!(run.next_image().unwrap().ends_with(DIGEST));
    run.start_next_pod();
    run.weights_at(180);
    run.expect(1_000_000, "UpdateFailed", "undo");
}
