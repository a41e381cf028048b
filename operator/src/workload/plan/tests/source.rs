//! Tests `spec.source`, for which a git commit plays the role of an image digest.

use crds::v1alpha1::Proof;

use super::trial::{Effect, Run};
use super::*;
use crate::fixtures::condition;
use crate::model::feed::{FeedProblem, Release};
use crate::resources::source::problem;

const URL: &str = "https://git.example/subnet.git";

pub(super) fn with_source(change: impl FnOnce(&mut Value)) -> Workload {
    validator(|value| {
        value["spec"]["source"] = json!({ "repository": URL, "secretRef": { "name": "login" } });
        value["spec"]["wallet"] = json!({});
        value["spec"]["template"]["spec"]["containers"][0]["command"] = json!(["python", "validator.py"]);
        change(&mut value["spec"]);
    })
}

/// Returns a workload that has switched from an image to the git commit `a`, and has proved it.
pub(super) fn proven(updates: Value) -> Run {
    let mut run = Run::new("example/validator:1", Proof::Weights, &json!({}));
    run.workload.spec = with_source(|spec| spec["updates"] = updates).spec;
    assert_eq!(run.reconcile_at_block(70), Effect::None, "the commit is not known yet");
    run.push("a");
    run.prove_next_pod(100);
    run
}

impl Run {
    /// Makes `commit` the head of the branch `main`, and reconciles.
    pub(super) fn push(&mut self, commit: &str) {
        self.observed
            .registry
            .answers
            .insert(labels::FETCH.into(), Ok(Release { tag: "main".into(), digest: commit.into(), skipped: None }));
        self.settle(0);
    }

    /// Returns the git commit that the next pod runs, and the commits that it keeps.
    pub(super) fn next_commits(&self) -> [String; 2] {
        let steps = self.next_pod().unwrap().spec.unwrap().init_containers.unwrap();
        let env = steps.into_iter().find(|step| step.name == labels::INSTALL).unwrap().env.unwrap();
        ["SOURCE_RELEASE", "SOURCE_KEPT"]
            .map(|name| env.iter().find(|one| one.name == name).unwrap().value.clone().unwrap())
    }
}

#[test]
fn commits_get_trial_rollback_and_undo_and_the_volume_keeps_those_to_go_back_to() {
    let mut run = proven(json!({}));
    run.push("b");
    run.prove_next_pod(140);
    run.push("c");
    assert_eq!(run.next_commits(), ["main@c", "b a"]);
    run.crash_next_pod(141);
    run.assert_image_current(0, "UpdateFailed", &format!("{URL}:main@c was rolled back"));
    run.observed.registry.answers.clear();
    assert_eq!(run.next_commits(), ["main@b", "b a"]);

    run.push("d");
    run.prove_next_pod(180);
    run.request(labels::UNDO);
    assert!(run.reconcile_at_block(181).is_failure_with("undo"));
    assert_eq!(run.next_commits()[0], "main@b");
}

/// Returns a workload whose first pod starts at block 100 with the git commit `a`, while the branch is at `b`.
fn adopted() -> Run {
    let mut run = Run::new("example/validator:1", Proof::Weights, &json!({}));
    let change = |spec: &mut Value| {
        spec["source"]["initialCommit"] = json!("a");
        spec["updates"] = json!({ "waitForFirstPod": true });
    };
    run.workload.spec = with_source(change).spec;
    run.observed.history = History::default();
    let old = run.observed.pod.take();
    run.push("b");
    assert_eq!(run.next_commits()[0], "HEAD@a");
    run.observed.pod = old;
    run.start_next_pod();
    run.reconcile_at_block(100);
    run
}

#[test]
fn first_pod_keeps_its_commit_until_it_has_worked_or_cannot() {
    let ends: [fn(&mut Run) -> Effect; 4] = [
        |run| run.set_weights_at_block(150),
        |run| run.reconcile_at_block(310),
        |run| {
            run.observed.pod = Some(aged(run.observed.pod.take().unwrap(), 120, false, Some("CrashLoopBackOff")));
            run.reconcile_at_block(150)
        },
        |run| {
            run.observed.registry.version_key = Some(2);
            run.reconcile_at_block(150)
        },
    ];
    for (index, end) in ends.into_iter().enumerate() {
        let mut run = adopted();
        run.observed.registry.version_key = Some(1);
        assert_eq!(run.reconcile_at_block(145), Effect::None);
        run.assert_image_current(0, "UpdatePending", "until the first pod is working");
        end(&mut run);
        assert_eq!(run.next_commits()[0], "main@b", "case {index}");
    }
}

#[test]
fn weights_of_the_old_program_do_not_prove_one_that_has_just_started() {
    let mut run = adopted();
    run.observed.history.working = None;
    run.observed.pod = Some(aged(run.observed.pod.take().unwrap(), 5, true, None));
    assert_eq!(run.set_weights_at_block(110), Effect::None);
    run.settle(60);
    assert_eq!(run.observed.history.working.as_ref().map(|working| working.proof), Some(Proof::Weights));
}

#[test]
fn a_busy_branch_ends_only_every_other_trial() {
    let mut run = proven(json!({}));
    for commit in ["b", "c"] {
        run.push(commit);
        run.start_next_pod();
        run.reconcile_at_block(101);
    }
    run.push("d");
    assert_eq!(run.next_commits()[0], "main@c");
    run.set_weights_at_block(120);
    assert_eq!(run.next_commits(), ["main@d", "c a"]);

    for commit in ["e", "f"] {
        run.start_next_pod();
        run.reconcile_at_block(121);
        run.push(commit);
    }
    run.chain().limits.activity_cutoff = 5000;
    assert_eq!(run.reconcile_at_block(180), Effect::None);
    assert_eq!(
        run.reconcile_at_block(181),
        Effect::Disrupted(DisruptionReason::Release),
        "a hotfix does not wait for the end of a silent trial"
    );
}

impl Run {
    /// Returns an environment variable from one of the next pod's init containers.
    pub(super) fn next_variable(&self, container: &str, name: &str) -> Option<String> {
        let steps = self.next_pod()?.spec?.init_containers?;
        steps.into_iter().find(|step| step.name == container)?.env?.into_iter().find(|one| one.name == name)?.value
    }

    /// Starts the next pod, and makes its main container or an init container exit with `code`.
    fn end_next_pod(&mut self, container: &str, code: i32, block: u64) -> Effect {
        self.start_next_pod();
        let mut pod = json!(aged(self.observed.pod.take().unwrap(), 600, false, Some("PodInitializing")));
        let list = if container == "main" { "containerStatuses" } else { "initContainerStatuses" };
        let state = json!({ "waiting": { "reason": "CrashLoopBackOff" } });
        let end = json!({ "exitCode": code, "message": "cause" });
        pod["status"][list] =
            json!([{ "name": container, "restartCount": 3, "state": state, "lastState": { "terminated": end } }]);
        self.observed.pod = serde_json::from_value(pod).unwrap();
        self.reconcile_at_block(block)
    }

    /// Schedules the pod on a Kubernetes node, and returns the download pod that the operator then creates.
    fn start_download(&mut self) -> Pod {
        let pod = self.observed.pod.as_mut().unwrap();
        pod.spec.as_mut().unwrap().node_name = Some("a".into());
        pod.status.as_mut().unwrap().pod_ip = Some("10.0.0.1".into());
        self.observed.download = None;
        let started = |step| if let Step::Download(pod) = step { Some(*pod) } else { None };
        let mut pod = self.settle(0).steps.into_iter().find_map(started).unwrap();
        pod.metadata.creation_timestamp = serde_json::from_value(json!(now())).unwrap();
        pod
    }

    fn end_download(&mut self, mut pod: Pod, container: &str, code: i32, message: &str) {
        let list = if container == labels::FETCH { "initContainerStatuses" } else { "containerStatuses" };
        let state = json!({ "terminated": { "exitCode": code, "message": message } });
        pod.status = serde_json::from_value(json!({ list: [{ "name": container, "state": state }] })).unwrap();
        self.observed.download = Some(Box::new(pod));
    }

    /// Pushes a git commit while the pod is scheduled, and returns the resulting download pod.
    fn push_and_download(&mut self, commit: &str) -> Pod {
        let release = Release { tag: "main".into(), digest: commit.into(), skipped: None };
        self.observed.registry.answers.insert(labels::FETCH.into(), Ok(release));
        self.start_download()
    }
}

#[test]
fn a_commit_is_fetched_and_installed_before_the_stop() {
    let mut run = proven(json!({}));
    let download = run.push_and_download("b");
    let spec = json!(download.spec).to_string();
    assert!(
        spec.contains(r#""prepare""#) && spec.contains("source/next") && !spec.contains("mycelium-wallet"),
        "{spec}"
    );
    for container in [labels::FETCH, "image-0"] {
        run.end_download(download.clone(), container, 75, "log\nHTTP 503");
        run.assert_image_current(7000, "DownloadFailed", "HTTP 503");
        assert_eq!(run.reconcile_at_block(101), Effect::None);
    }
    run.end_download(download, "image-0", 0, "");
    assert_eq!(run.reconcile_at_block(102), Effect::Disrupted(DisruptionReason::Release));
    assert!(run.observed.history.entries.iter().all(|entry| entry.cause.is_none()));
}

#[test]
fn a_pod_that_cannot_install_its_own_commit_prepares_no_other() {
    let mut run = proven(json!({}));
    run.push("b");
    run.end_next_pod(labels::FETCH, 75, 101);
    let pod = run.observed.pod.as_mut().unwrap();
    pod.spec.as_mut().unwrap().node_name = Some("a".into());
    pod.status.as_mut().unwrap().pod_ip = Some("10.0.0.1".into());
    run.push("c");
    assert_eq!(run.next_commits()[0], "main@c");
}

#[test]
fn a_download_that_keeps_failing_gives_way_unless_the_server_is_down_for_the_operator_too() {
    for is_down in [false, true] {
        let mut run = proven(json!({}));
        let download = run.push_and_download("b");
        run.end_download(download, labels::FETCH, 75, "no route");
        if is_down {
            let down = FeedProblem { reason: reason::REGISTRY_UNREACHABLE, message: String::new() };
            run.observed.registry.answers.insert(labels::FETCH.into(), Err(down));
        }
        run.settle(7200);
        assert_eq!(run.next_commits()[0] == "main@b", !is_down);
    }
}

#[test]
fn a_commit_that_changes_none_of_the_paths_waits_until_the_version_key_rises() {
    let mut run = proven(json!({ "paths": ["version.py"] }));
    run.observed.registry.version_key = Some(1);
    let download = run.push_and_download("b");
    assert!(json!(download).to_string().contains("version.py"));
    run.end_download(download, "image-0", 0, "unchanged");
    run.assert_image_current(90_000, "AsExpected", "main@b does not change any file in updates.paths");
    assert_eq!(run.reconcile_at_block(101), Effect::None);

    run.observed.registry.version_key = Some(2);
    assert!(kinds(&run.settle(0).steps).contains(&"remove pod"));
    let download = run.start_download();
    assert!(!json!(download).to_string().contains("version.py"));
    run.end_download(download, "image-0", 0, "");
    assert_eq!(run.reconcile_at_block(102), Effect::Disrupted(DisruptionReason::Release));
}

#[test]
fn a_commit_that_crashes_is_tried_in_an_empty_environment_before_its_rollback() {
    let origin = |run: &Run| run.next_variable(labels::INSTALL, "SOURCE_ORIGIN").unwrap_or_default();
    let mut run = proven(json!({}));
    run.push("b");
    assert_eq!(origin(&run), "copy");
    assert!(run.end_next_pod("main", 1, 101).cause().unwrap().starts_with("with the packages"));
    assert_eq!(run.reconcile_at_block(102), Effect::Disrupted(DisruptionReason::Reinstall));
    assert_eq!(origin(&run), "empty");
    assert_eq!(run.next_commits()[0], "main@b");
    run.end_next_pod("main", 1, 103);
    assert_eq!(run.reconcile_at_block(104), Effect::Disrupted(DisruptionReason::Rollback));
    assert_eq!(origin(&run), "");
    assert_eq!(run.next_commits()[0], "main@a");

    // The cause may have been an outage, and the code may need a package that the user installed.
    run.prove_next_pod(140);
    run.works_until_retry(140);
    assert_eq!(origin(&run), "copy");
    run.end_next_pod("main", 1, 341);
    run.prove_next_pod(380);
    assert_eq!([origin(&run), run.next_commits()[0].clone()], ["", "main@b"]);
}

#[test]
fn a_fault_of_a_server_after_the_stop_counts_against_no_release() {
    for (code, pauses) in [(75, [false, false]), (1, [false, true])] {
        let mut run = proven(json!({}));
        run.push("b");
        let mut block = 101;
        let are_long = [(); 2].map(|()| {
            run.end_next_pod(labels::INSTALL, code, block);
            run.prove_next_pod(block + 21);
            let start = block;
            block = run.works_until_retry(start + 21).unwrap();
            block - start >= 200
        });
        assert_eq!(are_long, pauses);
    }
}

#[test]
fn an_installation_that_has_failed_after_an_outage_gets_no_further_start() {
    let is_given_up = |container: &str, started_before: u64| {
        let mut run = proven(json!({}));
        run.push("b");
        run.start_next_pod();
        let mut pod = json!(aged(run.observed.pod.take().unwrap(), 590, false, Some("PodInitializing")));
        let end = json!({ "exitCode": 75, "startedAt": now() - Duration::from_secs(started_before) });
        pod["status"]["initContainerStatuses"] = json!([{
            "name": container,
            "restartCount": 3,
            "state": { "waiting": { "reason": "CrashLoopBackOff" } },
            "lastState": { "terminated": end },
        }]);
        run.observed.pod = serde_json::from_value(pod).unwrap();
        let mut synced = condition("ChainSynced", "True", "AsExpected");
        synced.last_transition_time.0 = now() - Duration::from_secs(100);
        run.workload.status.conditions.push(synced);
        run.reconcile_at_block(101).is_failure_with("CrashLoopBackOff")
    };
    for container in [labels::FETCH, labels::INSTALL] {
        assert_eq!([101, 99].map(|seconds| is_given_up(container, seconds)), [false, true], "{container}");
    }
    assert!(!is_given_up(labels::SIDECAR, 99), "the program has not had its start");
}

#[test]
fn clean_follows_an_undo_and_also_a_rollback_which_it_makes_final() {
    let command = |run: &Run| run.next_pod().as_ref().and_then(crate::fixtures::state_switch).unwrap_or_default();
    for is_rolled_back in [false, true] {
        let mut run = proven(json!({}));
        run.push("b");
        if is_rolled_back {
            run.crash_next_pod(101);
        }
        run.prove_next_pod(140);
        run.request(labels::UNDO);
        run.request(labels::CLEAN);
        run.reconcile_at_block(141);
        let expected = if is_rolled_back { DisruptionReason::Restart } else { DisruptionReason::Rollback };
        assert_eq!(run.reconcile_at_block(142), Effect::Disrupted(expected));
        assert!(command(&run).contains("--clean=") && run.next_commits()[0] == "main@a");

        run.start_next_pod();
        let ended =
            json!([{ "name": "mycelium-files", "state": { "terminated": { "exitCode": 0, "message": "done" } } }]);
        let status = run.observed.pod.as_mut().unwrap().status.as_mut().unwrap();
        status.init_container_statuses = serde_json::from_value(ended).unwrap();
        assert_eq!(run.works_until_retry(150), None);
        assert_eq!(command(&run), "state switch --dir=/var/lib/mycelium-state");
    }
}

#[test]
fn the_first_commit_needs_no_approval_and_stays_without_updates() {
    let mut run = proven(Value::Null);
    run.push("b");
    assert_eq!(run.reconcile_at_block(101), Effect::None);
    assert_eq!(run.next_commits()[0], "main@a");

    let mut run = proven(json!({ "requireApproval": true }));
    run.push("b");
    run.assert_image_current(0, "AwaitingApproval", "approvedDigest to b");
    run.workload.spec.updates.as_mut().unwrap().approved_digest = Some("b".into());
    run.assert_image_current(0, "Updating", "main@b");
    run.prove_next_pod(140);
    run.workload.spec.updates = None;
    assert_eq!(run.reconcile_at_block(141), Effect::None);
    assert_eq!(run.next_commits()[0], "main@b");
}

#[test]
fn the_last_working_commit_runs_while_a_new_ref_is_wrong_or_fails() {
    let mut run = proven(json!({}));
    run.workload.spec.source.as_mut().unwrap().git_ref = Some("next".into());
    let missing = FeedProblem { reason: reason::IMAGE_NOT_FOUND, message: "no branch".into() };
    run.observed.registry.answers.insert(labels::FETCH.into(), Err(missing));
    assert_eq!(run.settle(0).lifecycle.behind, Some((reason::SOURCE_UNRESOLVED, "no branch".into())));
    assert_eq!(run.reconcile_at_block(101), Effect::None);
    assert_eq!(run.next_commits()[0], "main@a");

    run.push("x");
    run.crash_next_pod(102);
    assert_eq!(run.next_commits()[0], "main@a");
    run.prove_next_pod(140);
    run.push("y");
    assert_eq!(run.next_commits()[0], "main@y");
}

#[test]
fn an_installation_has_a_limit_of_its_own() {
    let result = |minutes: u64, state: Value| {
        let mut run = proven(json!({}));
        run.push("b");
        let mut pod =
            json!(aged(run.next_pod().unwrap(), (minutes * 60).cast_signed(), false, Some("PodInitializing")));
        pod["status"]["initContainerStatuses"] =
            json!([{ "name": labels::INSTALL, "restartCount": 1, "state": state }]);
        run.observed.pod = serde_json::from_value(pod).unwrap();
        run.reconcile_at_block(400)
    };
    assert_eq!(result(59, json!({ "running": {} })), Effect::None);
    assert!(result(60, json!({ "running": {} })).is_failure_with("installation"));
    assert_eq!(result(59, json!({ "terminated": { "exitCode": 0, "finishedAt": now() } })), Effect::None);
    assert!(
        result(1, json!({ "terminated": { "exitCode": 1, "message": "log\ncause\n" } }))
            .cause()
            .unwrap()
            .ends_with(": cause")
    );
}

#[test]
fn only_fetch_has_the_login_and_only_the_program_can_sign() {
    let spec = proven(Value::Null).next_pod().unwrap().spec.unwrap();
    let containers = [spec.init_containers.unwrap(), spec.containers].concat();
    let with = |text: &str| {
        containers[1..]
            .iter()
            .filter(|one| json!(one).to_string().contains(text))
            .map(|one| &*one.name)
            .collect::<Vec<_>>()
    };
    assert_eq!(with("login"), [labels::FETCH]);
    assert_eq!([with("mycelium-socket"), with("mycelium-wallet")], [["main"], ["main"]]);
}

#[test]
fn a_bad_source_names_its_field_and_never_its_login() {
    for (field, value, words) in [
        ("/source/repository", json!("https://hidden@git.example/s"), "source.secretRef"),
        ("/source/repository", json!("ext::sh"), "source.repository: `ext::sh`"),
        ("/source", json!({ "repository": URL, "ref": "a b" }), "source.ref: `a b`"),
        ("/source/secretRef/name", json!(validator(|_| {}).spec.secret.unwrap().name), "contains a key"),
        ("/updates", json!({ "tag": "latest" }), "source.ref"),
        ("/updates", json!({ "versions": "newest" }), "updates.versions: `newest`"),
        ("/updates", json!({ "paths": ["/code/subnet/version.py"] }), "updates.paths: `/code"),
        ("/state", json!({ "path": "/code/" }), "would hide the work tree"),
        ("/state", json!({ "path": "/root/scores" }), "enter `~/scores`"),
        ("/template/spec/containers/0/command", json!([]), "has no command"),
    ] {
        let workload = with_source(|spec| {
            (spec["updates"], spec["state"]) = (Value::Null, Value::Null);
            *spec.pointer_mut(field).unwrap() = value;
        });
        let message = problem(&workload.spec).unwrap();
        assert!(message.contains(words) && !message.contains("hidden"), "{message}");
    }
}

#[test]
fn program_gets_the_whole_grace_period_of_its_template() {
    for (own, of_program, of_pod) in [(json!(null), "30", 45), (json!(60), "60", 75)] {
        let workload = with_source(|spec| spec["template"]["spec"]["terminationGracePeriodSeconds"] = own);
        let mut run = proven(json!({}));
        run.workload.spec = workload.spec;
        let spec = run.next_pod().unwrap().spec.unwrap();
        let variable = spec.containers[0].env.iter().flatten().find(|one| one.name == "SOURCE_GRACE_SECONDS");
        assert_eq!(variable.unwrap().value.as_deref(), Some(of_program));
        assert_eq!(spec.termination_grace_period_seconds, Some(of_pod));
    }
}

#[test]
fn pod_with_an_earlier_installer_keeps_running() {
    let mut run = proven(json!({}));
    let spec = run.observed.pod.as_mut().unwrap().spec.as_mut().unwrap();
    spec.termination_grace_period_seconds = None;
    spec.containers[0].env.as_mut().unwrap().retain(|one| one.name != "SOURCE_GRACE_SECONDS");
    let installer = spec.volumes.iter_mut().flatten().find(|volume| volume.name == "mycelium-installer").unwrap();
    installer.config_map.as_mut().unwrap().name = "validator-v-installer-earlier".into();
    assert_eq!(run.reconcile_at_block(101), Effect::None);
}

#[test]
fn each_new_pod_says_which_revision_it_runs_and_why() {
    let note = |run: &Run| run.next_pod().unwrap().annotations()[labels::LOG_NOTE].clone();
    let mut run = proven(json!({}));
    assert_eq!(note(&run), "new pod: revision 1 (restart), subnet.git:main@a");
    run.push("b");
    assert_eq!(note(&run), "new pod: revision 2 (update), subnet.git:main@b");
    run.prove_next_pod(140);
    run.request(labels::UNDO);
    run.reconcile_at_block(141);
    assert_eq!(note(&run), "new pod: revision 1 (rolled back from revision 2), subnet.git:main@a");
    let week = json!({ "epochBlock": 0, "epochs": "", "pod": { "uid": "", "revision": 1, "restarts": 0 } });
    run.workload.status.week = serde_json::from_value(week).unwrap();
    assert_eq!(note(&run), "new pod: revision 1 (restart), subnet.git:main@a");
}

#[test]
fn short_hash_pins_only_a_commit_that_has_run() {
    let commit = "0123456789abcdef0123456789abcdef01234567";
    let mut run = proven(json!({}));
    run.push(commit);
    run.prove_next_pod(140);
    for (name, expected) in
        [("0123456", Some(commit)), ("0123456789A", Some(commit)), ("012345", None), ("1234567", None)]
    {
        let source = with_source(|spec| spec["source"]["ref"] = json!(name)).spec.source.unwrap();
        assert_eq!(run.observed.history.pinned_commit(&source).as_deref(), expected, "{name}");
    }
}
