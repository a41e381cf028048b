//! A commit is a digest.

use crds::v1alpha1::Proof;

use super::trial::Run;
use super::*;
use crate::model::feed::{FeedProblem, Release};
use crate::resources::source::problem;

const URL: &str = "https://git.example/subnet.git";

fn with_source(change: impl FnOnce(&mut Value)) -> NodeObject {
    validator(|value| {
        value["spec"]["source"] = json!({ "repository": URL, "secretRef": { "name": "login" } });
        value["spec"]["wallet"] = json!({});
        value["spec"]["template"]["spec"]["containers"][0]["command"] = json!(["python", "validator.py"]);
        change(&mut value["spec"]);
    })
}

/// A node that has moved from an image to the commit `a`.
fn proven(updates: Value) -> Run {
    let mut run = Run::new("example/validator:1", Proof::Weights, &json!({}));
    run.node.spec = with_source(|spec| spec["updates"] = updates).spec;
    assert_eq!(run.at(70), "", "the commit is not known yet");
    run.push("a");
    run.prove_next_pod(100);
    run
}

impl Run {
    fn push(&mut self, commit: &str) {
        self.observed
            .registry
            .answers
            .insert(labels::FETCH.into(), Ok(Release { tag: "main".into(), digest: commit.into() }));
        self.settle(0);
    }

    /// The commit of the next pod, and those that it keeps.
    fn next_commits(&self) -> [String; 2] {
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
    run.expect(0, "UpdateFailed", &format!("{URL}:main@c was rolled back"));
    run.observed.registry.answers.clear();
    assert_eq!(run.next_commits(), ["main@b", "b a"]);

    run.push("d");
    run.prove_next_pod(180);
    run.request(labels::UNDO);
    assert!(run.at(181).contains("undo"));
    assert_eq!(run.next_commits()[0], "main@b");
}

#[test]
fn a_busy_branch_ends_only_every_other_trial() {
    let mut run = proven(json!({}));
    for commit in ["b", "c"] {
        run.push(commit);
        run.start_next_pod();
        run.at(101);
    }
    run.push("d");
    assert_eq!(run.next_commits()[0], "main@c");
    run.weights_at(120);
    assert_eq!(run.next_commits(), ["main@d", "c a"]);

    for commit in ["e", "f"] {
        run.start_next_pod();
        run.at(121);
        run.push(commit);
    }
    run.chain().limits.activity_cutoff = 5000;
    assert_eq!([run.at(180), run.at(181)], ["", "Release"], "a hotfix does not wait for the end of a silent trial");
}

#[test]
fn the_first_commit_needs_no_approval_and_stays_without_updates() {
    let mut run = proven(Value::Null);
    run.push("b");
    assert_eq!((run.at(101), &*run.next_commits()[0]), (String::new(), "main@a"));

    let mut run = proven(json!({ "requireApproval": true }));
    run.push("b");
    run.expect(0, "AwaitingApproval", "approvedDigest to b");
    run.node.spec.updates.as_mut().unwrap().approved_digest = Some("b".into());
    run.expect(0, "Updating", "main@b");
    run.prove_next_pod(140);
    run.node.spec.updates = None;
    assert_eq!((run.at(141), &*run.next_commits()[0]), (String::new(), "main@b"));
}

#[test]
fn the_last_working_commit_runs_while_a_new_ref_is_wrong_or_fails() {
    let mut run = proven(json!({}));
    run.node.spec.source.as_mut().unwrap().git_ref = Some("next".into());
    let missing = FeedProblem { reason: reason::IMAGE_NOT_FOUND, message: "no branch".into() };
    run.observed.registry.answers.insert(labels::FETCH.into(), Err(missing));
    assert_eq!(run.settle(0).lifecycle.behind, Some((reason::SOURCE_UNRESOLVED, "no branch".into())));
    assert_eq!((run.at(101), &*run.next_commits()[0]), (String::new(), "main@a"));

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
        run.at(400)
    };
    assert_eq!(result(59, json!({ "running": {} })), "");
    assert!(result(60, json!({ "running": {} })).contains("installation"));
    assert_eq!(result(59, json!({ "terminated": { "exitCode": 0, "finishedAt": now() } })), "");
    assert!(result(1, json!({ "terminated": { "exitCode": 1, "message": "log\ncause\n" } })).ends_with(": cause"));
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
        ("/state", json!({ "path": "/code/" }), "would hide the work tree"),
        ("/state", json!({ "path": "/root/scores" }), "enter `~/scores`"),
        ("/template/spec/containers/0/command", json!([]), "has no command"),
    ] {
        let node = with_source(|spec| {
            (spec["updates"], spec["state"]) = (Value::Null, Value::Null);
            *spec.pointer_mut(field).unwrap() = value;
        });
        let message = problem(&node.spec).unwrap();
        assert!(message.contains(words) && !message.contains("hidden"), "{message}");
    }
}
