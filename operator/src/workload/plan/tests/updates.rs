//! Tests when an update starts, and what happens after it succeeds or fails.

use crds::v1alpha1::Proof;

use super::trial::{DIGEST, Effect, NO_WEIGHTS, OTHER_DIGEST, Run, ready_pod, with_image_id};
use super::*;
use crate::model::conditions::Verdict;
use crate::model::feed::{FeedProblem, Release};

/// Returns a proven pod with `DIGEST` and recent weights, while the registry has `OTHER_DIGEST` under `tag`.
pub(super) fn following(updates: Value, tag: &str) -> Run {
    let mut run = Run::new("example/validator:1.5.0", Proof::Ready, &json!({}));
    run.observed.pod = Some(with_image_id(ready_pod(&run.workload), &format!("docker.io/example/validator@{DIGEST}")));
    assert_eq!(run.set_weights_at_block(60), Effect::Proven(Proof::Ready));
    assert_eq!(run.set_weights_at_block(100), Effect::Proven(Proof::Weights));
    run.workload.spec.updates = serde_json::from_value(updates).unwrap();
    run.publish(tag, OTHER_DIGEST);
    run
}

impl Run {
    /// Makes the registry report `digest` under `tag` for the main container's image.
    pub(super) fn publish(&mut self, tag: &str, digest: &str) {
        self.observed
            .registry
            .answers
            .insert("main".into(), Ok(Release { tag: tag.into(), digest: digest.into(), skipped: None }));
    }

    /// Reconciles `seconds` later, and returns the condition `ImageCurrent`.
    fn image_current_after(&mut self, seconds: u64) -> Verdict {
        let (_, verdict) = self.settle(seconds).lifecycle.updates.unwrap();
        verdict
    }

    /// Reconciles `seconds` later, and asserts that the condition `ImageCurrent` has this reason, and `words` in its
    /// message.
    #[track_caller]
    pub(super) fn assert_image_current(&mut self, seconds: u64, reason: &str, words: &str) {
        let found = self.image_current_after(seconds);
        assert!(found.reason == reason && found.message.contains(words), "{found:?}");
    }

    /// Replaces the pod with the one that the operator would create next, ready for ten minutes.
    pub(super) fn start_next_pod(&mut self) {
        let mut pod = aged(self.next_pod().unwrap(), 600, true, None);
        pod.metadata.creation_timestamp = ready_pod(&validator(|_| {})).metadata.creation_timestamp;
        pod.metadata.uid = Some(format!("{}+", self.observed.pod.as_ref().unwrap().uid().unwrap_or_default()));
        self.observed.pod = Some(pod);
    }
}

#[test]
fn to_turn_updates_on_pins_the_image_and_replaces_no_pod() {
    let mut run = following(json!({}), "1.5.0");
    run.publish("1.5.0", DIGEST);
    run.assert_image_current(0, "AsExpected", "");
    assert_eq!(kinds(&steps(&run.workload, &run.observed)), LASTING);
    assert!(run.next_image().unwrap().ends_with(DIGEST));

    run.observed.history.working.as_mut().unwrap().images.clear();
    run.observed.pod = Some(with_image_id(ready_pod(&run.workload), &format!("mirror.example/validator@{DIGEST}")));
    run.assert_image_current(0, "AsExpected", "");
}

#[test]
fn a_database_on_latest_keeps_its_image_through_restarts_and_edits() {
    let mut run = Run::new("example/validator", Proof::Ready, &json!({}));
    let template = |database: &str| {
        let containers = json!([
            { "name": "main", "image": "example/validator" },
            { "name": "worker", "image": "example/validator:latest" },
            { "name": "cache", "image": "redis", "imagePullPolicy": "Always" },
            { "name": "db", "image": database },
        ]);
        serde_json::from_value(json!({ "containers": containers })).unwrap()
    };
    let next = |run: &Run| {
        let containers = run.next_pod().unwrap().spec.unwrap().containers;
        let policies: Vec<_> = containers.iter().map(|one| one.image_pull_policy.as_deref()).collect();
        assert_eq!(policies[..3], [None, None, Some("Always")]);
        (containers[3].image.clone().unwrap(), containers[3].image_pull_policy.clone())
    };
    let if_absent = Some("IfNotPresent".to_owned());
    run.workload.spec.template.spec = template("postgres:latest");
    assert_eq!(next(&run), ("postgres:latest".into(), if_absent.clone()));

    // The running pod is from an earlier release, which left the pull policy to Kubernetes.
    let mut pod = ready_pod(&run.workload);
    pod.spec.as_mut().unwrap().containers[3].image_pull_policy = None;
    let images = [("db".to_owned(), format!("docker.io/library/postgres@{DIGEST}"))].into();
    run.observed.history.working = Some(Working { pod: pod.clone().into(), images, ..Working::default() });
    run.observed.pod = Some(pod);
    assert_eq!(kinds(&run.settle(0).steps), LASTING);
    run.workload.spec.sidecar.log = Some("debug".into());
    assert_eq!(next(&run), (format!("postgres:latest@{DIGEST}"), if_absent));

    run.workload.spec.template.spec = template("postgres:18");
    assert_eq!(next(&run), ("postgres:18".into(), None));
}

#[test]
fn a_skipped_tag_is_reported_and_replaces_no_pod() {
    let mut run = following(json!({ "versions": "^1" }), "1.5.0");
    let release = Release { tag: "1.5.0".into(), digest: DIGEST.into(), skipped: Some("the tag `1.5.0.1`".into()) };
    run.observed.registry.answers.insert("main".into(), Ok(release));
    run.assert_image_current(0, "TagSkipped", "`docker.io/example/validator`: the tag `1.5.0.1`");
    assert_eq!(kinds(&steps(&run.workload, &run.observed)), LASTING);
}

#[test]
fn an_update_waits_for_no_weights() {
    for block in [100, 120, 900] {
        assert_eq!(
            following(json!({}), "1.5.0").reconcile_at_block(block),
            Effect::Disrupted(DisruptionReason::Release)
        );
    }
}

#[test]
fn a_good_update_stays_until_the_template_names_another_image() {
    let mut run = following(json!({ "versions": "^1" }), "v1.6.0");
    run.assert_image_current(0, "Updating", "");
    assert_eq!(run.reconcile_at_block(101), Effect::Disrupted(DisruptionReason::Release));
    let updated = format!("docker.io/example/validator:v1.6.0@{OTHER_DIGEST}");
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(102), Effect::None);
    assert_eq!(run.set_weights_at_block(140), Effect::Proven(Proof::Weights));
    run.assert_image_current(0, "AsExpected", "");
    run.observed.history.updates.clear();
    assert_eq!(run.next_image().unwrap(), updated, "a lost record is no reason to run old code");

    run.publish("1.5.0", DIGEST);
    run.assert_image_current(0, "ImageNotFound", "no longer has the tag `v1.6.0`");
    assert_eq!(run.next_image().unwrap(), updated);
    run.workload.spec.template = validator(|_| {}).spec.template;
    assert_eq!(run.next_image().unwrap(), "example/validator:1");
}

#[test]
fn a_failed_digest_pauses_and_the_next_one_does_not() {
    let mut run = following(json!({}), "1.5.0");
    run.assert_image_current(0, "Updating", "");
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(101), Effect::None);
    assert_eq!(run.reconcile_at_block(161), Effect::failed(NO_WEIGHTS));
    run.assert_image_current(0, "UpdateFailed", "kubectl mycelium retry");
    assert_eq!(run.reconcile_at_block(162), Effect::Disrupted(DisruptionReason::Rollback));
    assert!(run.next_image().unwrap().ends_with(DIGEST));
    run.start_next_pod();
    run.reconcile_at_block(163);
    run.set_weights_at_block(180);
    run.assert_image_current(1_000_000, "UpdateFailed", NO_WEIGHTS);
    run.publish("1.5.0", &OTHER_DIGEST.replace("22", "33"));
    run.assert_image_current(0, "Updating", "3333");
}

#[test]
fn a_release_waits_for_its_download_however_that_goes() {
    let mut run = following(json!({}), "1.5.0");
    let pod = run.observed.pod.as_mut().unwrap();
    pod.spec.as_mut().unwrap().node_name = Some("a".into());
    pod.status.as_mut().unwrap().pod_ip = Some("10.0.0.1".into());
    let Some(Step::Download(mut download)) = run.settle(0).steps.pop() else { panic!("no download") };
    let container = |state: Value| json!({ "containerStatuses": [{ "name": "image-0", "state": state }] });
    for (status, reason, words) in [
        (container(json!({ "waiting": { "reason": "ContainerCreating" } })), "UpdatePending", "for its download"),
        (container(json!({ "waiting": { "reason": "ImagePullBackOff" } })), "DownloadFailed", "cannot pull"),
        (json!({ "phase": "Failed", "reason": "Evicted" }), "DownloadFailed", "free space"),
        (container(json!({ "terminated": { "reason": "StartError" } })), "Updating", ""),
    ] {
        download.status = serde_json::from_value(status).unwrap();
        run.observed.download = Some(download.clone());
        run.assert_image_current(9000, reason, words);
        assert_eq!(run.reconcile_at_block(100) == Effect::Disrupted(DisruptionReason::Release), reason == "Updating");
    }
}

#[test]
fn a_request_ends_the_delay_but_is_no_approval() {
    let mut run = following(json!({ "delaySeconds": 9000, "requireApproval": true }), "1.5.0");
    run.request(labels::UPDATE_NOW);
    run.assert_image_current(0, "AwaitingApproval", "");
    run.workload.spec.updates.as_mut().unwrap().approved_digest = Some(OTHER_DIGEST.into());
    assert_eq!(run.reconcile_at_block(116), Effect::Disrupted(DisruptionReason::Release));
}

#[test]
fn a_hotfix_ends_the_trial_before_it_and_a_withdrawn_release_ends_its_retries() {
    let mut run = following(json!({}), "1.5.0");
    run.assert_image_current(0, "Updating", "");
    run.start_next_pod();
    run.reconcile_at_block(120);
    run.publish("1.5.0", &OTHER_DIGEST.replace("22", "33"));
    assert_eq!(run.reconcile_at_block(121), Effect::Disrupted(DisruptionReason::Release));
    run.crash_next_pod(122);
    run.prove_next_pod(160);
    run.publish("1.5.0", DIGEST);
    run.assert_image_current(0, "AsExpected", "");
    assert_eq!(run.set_weights_at_block(9000), Effect::None);
}

#[test]
fn all_uses_of_an_image_move_together_and_other_images_only_if_they_are_listed() {
    let moved = |additional: Value| {
        let mut run = following(json!({ "requireApproval": true, "additionalImages": additional }), "1.5.0");
        let container = |name: &str, image: &str| json!({ "name": name, "image": image });
        let own = "example/validator:1.5.0";
        run.workload.spec.template.spec = serde_json::from_value(json!({
            "containers": [container("main", own), container("worker", &format!("docker.io/{own}")), container("proxy", "proxy:1"), container("db", "db:1")],
            "initContainers": [container("migrate", own)],
        }))
        .unwrap();
        let proxy = Release { tag: "1".into(), digest: OTHER_DIGEST.into(), skipped: None };
        run.observed.registry.answers.insert("proxy".into(), Ok(proxy));
        let digest = run.settle(0).lifecycle.updates.unwrap().0.available_digest;
        run.workload.spec.updates.as_mut().unwrap().approved_digest.clone_from(&digest);
        run.assert_image_current(0, "Updating", "");
        let pod = run.next_pod().unwrap();
        let new = crate::resources::pod::program_containers(&pod)
            .filter(|one| one.image.as_ref().unwrap().ends_with(OTHER_DIGEST));
        (new.map(|one| &*one.name).collect::<Vec<_>>().join(" "), digest.unwrap() == OTHER_DIGEST)
    };
    assert_eq!(moved(json!([])), ("main worker migrate".into(), true));
    assert_eq!(moved(json!([{ "container": "proxy" }])), ("main worker proxy migrate".into(), false));
}

#[test]
fn an_update_waits_for_delay_window_and_approval() {
    let mut run = following(json!({ "delaySeconds": 100 }), "1.5.0");
    run.assert_image_current(0, "UpdatePending", "until 1970-01-02T03:48:20Z");
    run.assert_image_current(99, "UpdatePending", "");
    run.assert_image_current(100, "Updating", "");

    let mut run = following(json!({ "requireApproval": true, "approvedDigest": DIGEST }), "1.5.0");
    run.assert_image_current(0, "AwaitingApproval", OTHER_DIGEST);
    run.workload.spec.updates.as_mut().unwrap().approved_digest = Some(OTHER_DIGEST.into());
    run.assert_image_current(0, "Updating", "");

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
        assert_eq!(run.image_current_after(0).reason == "Updating", is_open, "{days} {start} {end}");
    }
}

#[test]
fn a_release_and_an_edit_meet_and_neither_blocks_the_other() {
    // Returns whether the next pod includes the edit, and whether it includes the release.
    let next = |run: &Run| {
        (json!(run.next_pod()).to_string().contains("debug"), run.next_image().unwrap().ends_with(OTHER_DIGEST))
    };
    let mut run = following(json!({}), "1.5.0");
    run.assert_image_current(0, "Updating", "");
    run.crash_next_pod(101);
    run.prove_next_pod(140);
    run.workload.spec.sidecar.log = Some("debug".into());
    assert_eq!(next(&run), (true, true));
    run.crash_next_pod(141);
    assert_eq!(next(&run), (true, false));

    for is_undone in [false, true] {
        let mut run = following(json!({}), "1.5.0");
        run.publish("1.5.0", DIGEST);
        run.workload.spec.sidecar.log = Some("debug".into());
        run.crash_next_pod(101);
        if is_undone {
            run.request(labels::UNDO);
            run.settle(0);
        }
        run.prove_next_pod(140);
        run.publish("1.5.0", OTHER_DIGEST);
        run.assert_image_current(0, "Updating", "");
        if !is_undone {
            assert_eq!(next(&run), (true, true));
            run.crash_next_pod(141);
        }
        run.prove_next_pod(180);
        assert_eq!(next(&run), (false, true));
        assert_eq!(run.reconcile_at_block(181), Effect::None);
    }
}

#[test]
fn bad_settings_and_a_bad_registry_leave_the_pod_alone() {
    for (updates, words) in [
        (json!({ "versions": "latest" }), "updates.versions: `latest` is not a valid version range"),
        (json!({ "container": "typo" }), "no container `typo`"),
        (json!({ "additionalImages": [{ "container": "typo" }] }), "updates.additionalImages[0].container"),
    ] {
        let mut run = following(updates, "1.5.0");
        run.assert_image_current(0, "InvalidField", words);
        assert_eq!(kinds(&steps(&run.workload, &run.observed)), LASTING);
    }
    let mut run = following(json!({}), "1.5.0");
    run.observed
        .registry
        .answers
        .insert("main".into(), Err(FeedProblem { reason: reason::REGISTRY_UNREACHABLE, message: "down".into() }));
    run.assert_image_current(0, "RegistryUnreachable", "down");
    assert_eq!(kinds(&steps(&run.workload, &run.observed)), LASTING);
}

#[test]
fn a_proven_update_that_is_undone_is_not_installed_again() {
    let mut run = following(json!({}), "1.5.0");
    run.assert_image_current(0, "Updating", "");
    run.start_next_pod();
    assert_eq!(run.reconcile_at_block(102), Effect::None);
    assert_eq!(run.set_weights_at_block(140), Effect::Proven(Proof::Weights));
    run.request(labels::UNDO);
    assert!(run.reconcile_at_block(141).is_failure_with("undo"));
    run.assert_image_current(0, "UpdateFailed", "undo");
    assert_eq!(run.reconcile_at_block(142), Effect::Disrupted(DisruptionReason::Rollback));
    assert!(run.next_image().unwrap().ends_with(DIGEST));
    run.start_next_pod();
    run.set_weights_at_block(180);
    run.assert_image_current(1_000_000, "UpdateFailed", "undo");
}
