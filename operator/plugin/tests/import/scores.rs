//! Tests that a validator receives its old scores before its first start.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use serde_json::json;

use crate::{PHRASE, Project, has_secret};

/// A fake kubectl for a cluster whose pod appears after the first query. It records each change in `calls`.
/// The validator is suspended from the start if the file `data/suspended` exists.
const KUBECTL: &str = r#"#!/bin/sh
[ ! -e data/suspended ] || cp suspended.json now.json
store() {
  printf '%s' "$1" > holds
  case "$1" in
    *Restoring*) echo hold >> calls; id=$(sed 's/.*"id\\":\\"\([0-9a-f]*\).*/\1/' holds); sed "s/HOLD_ID/$id/" held.json > now.json ;;
    *'hasArrived\":true'*) echo arrived >> calls; cp second.json now.json ;;
    *) echo release >> calls ;;
  esac
}
for last; do :; done
case "$*" in
  *"get configmap"*) [ ! -e holds ] || cat holds ;;
  *"pod mycelium-files"*) cat pod.json ;;
  *pod/validator-sn7*) cat now.json; [ -e calls ] || cp first.json now.json ;;
  *"get "*) cat now.json ;;
  *create*)
    manifest=$(sed 's/"metadata":{/&"resourceVersion":"1",/' "${last#--filename=}")
    case "$manifest" in *ConfigMap*) store "$manifest" ;; *) echo pod >> calls ;; esac ;;
  *"patch configmap/"*) store "${last#--patch=}" ;;
  *--dry-run*) ;;
  *exec*) echo copy >> calls; [ ! -e exit-code ] || exit "$(cat exit-code)" ;;
  *patch*) echo edit >> calls ;;
esac
"#;

#[track_caller]
fn assert_order(text: &str, parts: &[&str]) {
    let places: Option<Vec<_>> = parts.iter().map(|part| text.find(part)).collect();
    assert!(places.is_some_and(|places| places.is_sorted()), "{text}");
}

/// Packs a project's scores with this additional file, and restores them to a validator whose container waits for them.
/// Returns the recorded kubectl calls, and the error if the restore failed.
fn restore(file: &str, content: &str, flags: &[&str]) -> (String, Option<String>) {
    let project = Project::validator("volumes: ['./data:/app/data']");
    project.write("kubectl", KUBECTL).write("data/scores.json", "[1]").write(file, content);
    let mut workload = project.import(&["compose.yaml", "--netuid=7", "--with-data=false"]).workload().clone();
    workload["spec"]["template"]["spec"]["containers"][0]["envFrom"] =
        json!([{ "configMapRef": { "name": "validator-sn7-state-restored" } }]);
    let with_hold = |reason: &str| {
        let time = "2027-01-01T00:00:00Z";
        let condition = json!({ "type": "Held", "status": "True", "reason": reason, "lastTransitionTime": time });
        let hold = json!({ "reason": reason, "id": "HOLD_ID", "owner": "", "since": time });
        json!({ "conditions": [condition], "holds": [hold] })
    };
    let (mut held, released) = (workload.clone(), workload.clone());
    held["status"] = with_hold("Restoring");
    workload["status"] = with_hold("WaitingForData");
    let pod = |uid: &str| {
        let spec = json!({
            "nodeName": "m", "volumes": [{ "name": "mycelium-data", "persistentVolumeClaim": { "claimName": "data" } }], "initContainers": [{ "name": "sidecar" }], "containers": [],
        });
        let status = json!({ "conditions": [{ "type": "Ready", "status": "True" }], "containerStatuses": [] });
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": { "uid": uid }, "spec": spec, "status": status })
    };
    let mut suspended = workload.clone();
    suspended["spec"]["suspend"] = json!(true);
    project.write("pod.json", pod("files").to_string());
    for (name, items) in [
        ("now.json", json!([workload])),
        ("first.json", json!([workload, pod("first")])),
        ("suspended.json", json!([suspended])),
        ("held.json", json!([held])),
        ("second.json", json!([released, pod("second")])),
    ] {
        project.write(name, json!({ "items": items }).to_string());
    }
    let kubectl = project.0.path().join("kubectl");
    fs::set_permissions(&kubectl, Permissions::from_mode(0o755)).unwrap();

    let tar = Command::new("tar").args(["-czf", "scores.tar.gz", "-C", "data", "."]).current_dir(&project.0).status();
    assert!(tar.unwrap().success());
    let mut command = Command::new(env!("CARGO_BIN_EXE_kubectl-mycelium"));
    command.args(["restore", "state", "validator/sn7", "scores.tar.gz"]).args(flags).arg("--timeout=1m");
    let output = command.env("KUBECTL_PATH", kubectl).current_dir(&project.0).output().unwrap();
    let notes = String::from_utf8(output.stderr).unwrap();
    assert!(!has_secret(&notes), "{notes}");
    let calls = fs::read_to_string(project.0.path().join("calls")).unwrap_or_default();
    (calls, (!output.status.success()).then_some(notes))
}

#[test]
fn pod_without_data_does_not_wait() {
    let empty = Project::sample("validator").import(&["compose.yaml", "--with-data=false"]);
    assert_order(&empty.notes, &["empty volumes", "create secret", "Stop the old", "Apply"]);
    assert!(!empty.pod().to_string().contains("state-restored"));
}

#[test]
fn steps_with_data_install_first_and_copy_every_volume() {
    let imported = Project::sample("validator").import(&["compose.yaml"]);
    let steps = [
        "create secret",
        "mycelium prepare",
        "stop watchtower validator redis",
        "- validator:/app/data",
        "- redis:/data",
        "mycelium start",
        "appliedBlock",
        "suspend",
        "--for=delete",
        "start watchtower validator redis",
    ];
    assert_order(&imported.notes, &steps);
    assert!(imported.pod()["volumes"].to_string().contains("validator-sn7-owner-hot-state-restored"));
    assert_eq!(Project::sample("validator").import(&["--with-data", "compose.yaml"]), imported);
}

#[test]
fn each_step_names_the_project_of_the_flag() {
    let notes = Project::sample("validator").import(&["compose.yaml", "--project-name=inner"]).notes;
    assert_order(&notes, &["inner stop", "docker cp", "inner start"]);
    assert_eq!(notes.matches("compose --file").count(), notes.matches("--project-name inner").count());
}

#[test]
fn writable_file_is_copied_and_no_copy_overwrites_a_nested_mount() {
    let project = Project::validator("volumes: ['./a.db:/data/a.db', './data:/data']");
    let imported = project.write("a.db", "1").import(&["compose.yaml", "--netuid=7"]);
    assert_order(&imported.notes, &["a.db validator:/data/a.db\n", "data validator:/data --exclude a.db\n"]);
    assert_eq!(imported.container("validator")["volumeMounts"][0]["name"], "volumes");
}

#[test]
fn program_may_start_only_after_the_copy() {
    let (calls, error) = restore("data/more", "", &[]);
    assert_eq!(error, None);
    assert_eq!(calls, "pod\nhold\ncopy\narrived\n");

    // The sidecar exits with 3 if it has changed no file. After any other failure, the files may be half-written.
    for (exit_code, expected) in [("3", "pod\nhold\ncopy\nrelease\n"), ("1", "pod\nhold\ncopy\n")] {
        let (calls, error) = restore("exit-code", exit_code, &[]);
        assert!(error.is_some());
        assert_eq!(calls, expected);
    }
}

#[test]
fn keys_beside_the_scores_are_not_uploaded() {
    for (file, flag) in
        [("wallet/coldkey", "--not-a-key=./wallet"), ("words.txt", "--replace"), ("suspended", "--replace")]
    {
        let (calls, error) = restore(&format!("data/{file}"), PHRASE, &[flag]);
        assert!(calls.is_empty() && error.unwrap().contains(&format!("{file}` in the archive")), "{file}: {calls}");
    }
    assert_eq!(restore("data/words.txt", PHRASE, &["--not-a-key=./words.txt"]).1, None);
}

#[test]
fn directory_of_the_container_is_copied_and_kept_on_request() {
    let project = Project::validator("volumes: ['./logs:/logs']");
    let args = ["compose.yaml", "--netuid=7"];
    let before = project.import(&args);
    assert_order(&before.notes, &["--keep-path", "docker diff", "Apply"]);

    let paths = ["--keep-path=/app/db/old", "--keep-path=/app/db/", "--keep-path=/logs/today"];
    let imported = project.import(&[&args[..], &paths].concat());
    let mut mounts = before.container("validator")["volumeMounts"].as_array().unwrap().clone();
    mounts.insert(0, json!({ "name": "volumes", "mountPath": "/app/db", "subPath": "validator+app+db" }));
    assert_eq!(imported.container("validator")["volumeMounts"], json!(mounts));
    assert_eq!(imported.spec()["state"], before.spec()["state"]);
    assert_order(&imported.notes, &["Stop the old", ":/app/db/. - |", "- validator:/app/db", "mycelium start"]);
    imported.warns("compose.yaml:2", "no effect on `/logs/today`");
}

#[test]
fn scores_of_the_subnet_template_come_along_beside_another_volume() {
    let args = ["compose.yaml", "--netuid=7"];
    let imported = Project::validator("volumes: ['./logs:/logs']").import(&args);
    assert_eq!(imported.spec()["state"]["path"], "/logs");
    assert_eq!(imported.container("validator")["volumeMounts"][0]["mountPath"], "/root/.bittensor/miners");
    assert_order(&imported.notes, &[":/root/.bittensor/miners/. - |", "validator:/root/.bittensor/miners --optional"]);
    let empty = Project::validator("volumes: ['./logs:/logs']").import(&[&args[..], &["--with-data=false"]].concat());
    assert_eq!(empty.container("validator")["volumeMounts"][0], imported.container("validator")["volumeMounts"][0]);

    for mounts in ["volumes: []", "volumes: ['./logs:/logs', 'home:/root']"] {
        let imported = Project::validator(mounts).import(&args);
        assert!(!imported.container("validator").to_string().contains("miners"), "{mounts}");
    }
}

#[test]
fn rollback_keeps_the_files_beside_a_database_container() {
    let watchdog = |database: &str| {
        let file = format!(
            "services:\n  validator: {{ image: subnet, depends_on: [db] }}\n  db: {{ image: postgres, {database} }}\n"
        );
        Project::new(&[("compose.yaml", &file)]).compose().workload()["spec"]["watchdog"].clone()
    };
    assert_eq!(watchdog("volumes: ['./db:/var/lib/postgresql/data']"), json!({ "restoreFiles": false }));
    assert_eq!(watchdog(""), json!(null));
}
