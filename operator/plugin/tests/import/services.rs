//! Tests that several services behave as they do in Compose, using `docker compose config` as the reference.

use std::collections::BTreeSet;
use std::env;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use crate::{Imported, Project, items};

const FILE: &str = r#"
services:
  validator:
    image: subnet:stable
    profiles: [plain, secure]
    command: run --key "${KEY:-a b}" $$HOME
    environment: ["URL=http://db/${UNSET-x}"]
    volumes: ["./wallets:/wallets:ro", "./logs:/logs"]
    ports: ["8099:8099", "80:8099", "127.0.0.1:8091:8091", "[::1]:81:81", "192.0.2.7:7000-7002:8000-8002/udp"]
    depends_on: [db]
  db:
    image: redis
    profiles: [plain, secure]
    restart: "no"
    ports: [{ target: 6379, published: "6380", host_ip: 127.0.0.1 }]
  download: { image: "subnet:stable", command: download, restart: "no" }
  enclave: { image: enclave, profiles: [secure], labels: [com.centurylinklabs.watchtower.enable=false] }
  shipper: { image: "shipper@sha256:00", profiles: [logs], volumes: ["./logs:/in:ro"] }
  updater: { image: containrrr/watchtower }
"#;

fn import(project: &Project, flags: &[&str]) -> Imported {
    project.import(&[&["compose.yaml", "--netuid=7"], flags].concat())
}

/// Returns a Docker Compose command with an almost empty environment, because Compose files can read variables. Uses
/// `COMPOSE` or the pinned version that the Makefile installs, and falls back to `PATH`.
fn compose() -> Command {
    let home = env::home_dir().unwrap();
    let cache = env::var_os("MYCELIUM_HOME").map_or_else(|| home.join(".cache/mycelium"), PathBuf::from);
    let pinned = env::var_os("COMPOSE").map_or_else(|| cache.join("test-tools/docker-compose"), PathBuf::from);
    let command = |program: &PathBuf, arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments).env_clear().env("PATH", env::var_os("PATH").unwrap_or_default());
        // Docker looks for the user's plugins there.
        command.env("DOCKER_CONFIG", home.join(".docker"));
        command
    };
    let candidates: [(PathBuf, &[&str]); 3] =
        [(pinned, &[]), ("docker".into(), &["compose"]), ("docker-compose".into(), &[])];
    for (program, arguments) in &candidates {
        if command(program, arguments).arg("version").output().is_ok_and(|output| output.status.success()) {
            return command(program, arguments);
        }
    }
    panic!("this test needs Docker Compose, which is not in PATH: run `make test-tools` to install it");
}

pub(super) fn oracle(project: &Project, flags: &[&str]) -> Value {
    let mut compose = compose();
    compose.args(flags).args(["--project-name=a", "config", "--format=json"]).env("HOME", project.0.path());
    let output = compose.current_dir(&project.0).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    serde_json::from_str::<Value>(&String::from_utf8(output.stdout).unwrap().replace("$$", "$")).unwrap()["services"]
        .take()
}

#[test]
fn services_commands_variables_and_ports_are_those_of_compose() {
    let project = Project::new(&[("compose.yaml", FILE), (".env", "COMPOSE_PROFILES=plain, logs")]);
    let cases: [&[&str]; 4] = [&[], &["--profile=plain"], &["--profile=secure", "--profile=logs"], &["--profile=*"]];
    for flags in cases {
        let (imported, mut expected) = (import(&project, flags), oracle(&project, flags));
        let services = expected.as_object_mut().unwrap();
        services.remove("updater").unwrap();
        let names = BTreeSet::from_iter([imported.names("containers"), imported.names("initContainers")].concat());
        assert_eq!(names, services.keys().map(String::as_str).collect(), "{flags:?}");

        for (name, service) in &*services {
            assert!(items(&service["command"]).eq(&imported.command(name)), "{service}");
            for (variable, value) in service["environment"].as_object().into_iter().flatten() {
                assert_eq!(*value, imported.variable(name, variable).unwrap());
            }
        }
        let describe = |port: &Value, fields: [&str; 4]| {
            fields.map(|field| port[field].to_string().replace('"', "").to_lowercase().replace("tcp", "null"))
        };
        let of_compose = services.values().flat_map(|service| items(&service["ports"]));
        let of_pod = items(&imported.pod()["containers"]).flat_map(|container| items(&container["ports"]));
        assert_eq!(
            of_pod
                .map(|port| describe(port, ["hostIP", "hostPort", "containerPort", "protocol"]))
                .collect::<BTreeSet<_>>(),
            of_compose.map(|port| describe(port, ["host_ip", "published", "target", "protocol"])).collect(),
        );
        assert_eq!(imported.notes.matches("opens: ").count(), 8);
        assert_eq!(imported.spec().get("axon"), None, "it would publish 127.0.0.1:8091");
    }
}

#[test]
fn only_a_service_that_nothing_calls_runs_once() {
    let project = Project::new(&[("compose.yaml", FILE)]);
    let imported = import(&project, &[]);
    assert_eq!(
        (imported.names("initContainers"), imported.names("containers")),
        (vec!["db", "download"], vec!["validator"])
    );
    assert!(
        imported.container("db")["restartPolicy"] == "Always"
            && imported.container("download")["restartPolicy"].is_null()
    );
    assert_eq!(import(&project, &["--keep-running=download"]).names("initContainers"), ["db"]);
    assert!(import(&project, &["--once=db"]).container("db")["restartPolicy"].is_null());

    project.write("compose.yaml", FILE.replace("command: download", "depends_on: [validator]"));
    project.fails(&["compose.yaml", "--netuid=7", "--once=download"], "compose.yaml:", "`--skip download`");
    import(&project, &[]).warns("compose.yaml:16", "`--skip download`");
    project.write("compose.yaml", FILE.replace(r#"download, restart: "no""#, "download"));
    import(&project, &[]).warns("compose.yaml:16", "`--once download`");
}

#[test]
fn updates_follow_each_image_that_watchtower_updated() {
    let project = Project::new(&[("compose.yaml", FILE)]);
    assert_eq!(
        import(&project, &["--profile=*"]).spec()["updates"],
        json!({ "additionalImages": [{ "container": "db" }] })
    );
    project.write("compose.yaml", FILE.replace("/watchtower", "/watchtower, command: a-db-1"));
    assert_eq!(import(&project, &[]).spec()["updates"], json!({ "container": "db" }));
}

#[test]
fn reader_shares_the_directory_of_its_writer() {
    let reversed = FILE.replace("/in:ro", "/in").replace(":/logs", ":/logs:ro");
    for (file, directory) in [(FILE, "bind+validator-logs"), (&reversed, "bind+shipper-in")] {
        let imported = import(&Project::new(&[("compose.yaml", file)]), &["--profile=*"]);
        for name in ["validator", "shipper"] {
            assert_eq!(imported.container(name)["volumeMounts"][0]["subPath"], directory);
        }
    }
}

#[test]
fn dependency_with_a_wallet_is_not_dropped() {
    let project = Project::new(&[("compose.yaml", &FILE.replace("image: redis", "image: a\n    command: --wallet w"))]);
    for flag in ["`--service validator --service db`", "`--skip db`"] {
        project.fails(&["compose.yaml", "--service=validator"], "compose.yaml:", flag);
    }
}

#[test]
fn flag_follows_an_image_without_watchtower() {
    let project = Project::new(&[("compose.yaml", &FILE.replace("  updater: { image: containrrr/watchtower }", ""))]);
    let imported = import(&project, &[]);
    assert_eq!(imported.spec().get("updates"), None);
    imported.says("note", "compose.yaml:3", "`--follow validator`");
    assert_eq!(import(&project, &["--follow=validator"]).spec()["updates"], json!({}));
    project.fails(
        &["compose.yaml", "--netuid=7", "--profile=*", "--follow=shipper"],
        "compose.yaml:",
        "is pinned to a digest",
    );
}

#[test]
fn service_that_is_left_out_with_a_volume_of_the_program_is_no_workload_of_its_own() {
    let file = FILE.replace(r#"command: download, restart: "no""#, r#"command: --wallet w, volumes: ["./logs:/in"]"#);
    let imported = import(&Project::new(&[("compose.yaml", &file)]), &["--service=validator"]);
    imported.warns("compose.yaml:16", "`--service validator --service download`");
}

#[test]
fn flag_gives_the_host_an_address() {
    let project = Project::validator("extra_hosts: ['host.docker.internal:host-gateway']");
    project.fails(&["compose.yaml", "--netuid=7"], "compose.yaml:4", "`--add-host host.docker.internal=ADDRESS`");
    let imported = import(&project, &["--add-host=host.docker.internal=192.0.2.7"]);
    assert_eq!(imported.pod()["hostAliases"], json!([{ "ip": "192.0.2.7", "hostnames": ["host.docker.internal"] }]));
    assert!(!imported.notes.contains("warning"), "{}", imported.notes);
}

#[test]
fn chain_in_a_file_of_the_program_is_no_warning_for_other_services() {
    let file = "services:\n  validator: { image: a, env_file: .env }\n  db: { image: b, env_file: .env }";
    let imported = Project::new(&[("compose.yaml", file), (".env", "CHAIN=finney")]).compose();
    assert!(!imported.notes.contains("warning"), "{}", imported.notes);
}

#[test]
fn home_in_a_target_and_a_path_of_the_hotkey_get_their_flags() {
    let project = Project::validator("volumes: ['${HOME}/a:${HOME}/a']\nenvironment: [KEY=/w/owner/hotkeys/hot]");
    project.compose().warns("compose.yaml:4", "`--env HOME`");
    project.compose().warns("compose.yaml:2", "--mount-hotkey");
    let imported = import(&project, &["--env=HOME"]);
    assert_eq!(imported.spec()["state"]["path"], json!(project.0.path().join("a")));
    assert!(!imported.notes.contains("`--env HOME`"));
}
