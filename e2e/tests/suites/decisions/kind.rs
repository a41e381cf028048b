//! Tests `make up CLUSTER=kind` on a host without Rust or Python, with fakes for Docker and kind. The `kind` test part
//! uses the real tools.

use std::fs;

use super::{Machine, install};

/// A plugin that works on this machine.
const NATIVE: &str = "echo THE TABLE";

/// A machine whose Docker builds a plugin that runs the script `plugin`.
fn laptop(plugin: &str) -> Machine {
    let machine = install::laptop(
        r#"'config current-context') echo kind-mycelium;;
           apply*) cat >"$MYCELIUM_HOME/applied";;
           *wait*proof*) [ ! -e "$MYCELIUM_HOME/no-weights" ];;"#,
    );
    for tool in ["chmod", "install"] {
        machine.link(tool);
    }
    machine.record(
        "docker",
        &format!(
            r#"while [ $# -gt 0 ]; do
                 case $1 in
                   *MemTotal*) cat "$MYCELIUM_HOME/memory" 2>/dev/null || echo 6212472832;;
                   --iidfile) printf sha256:0123456789abcdef >"$2";;
                   --output) printf '#!/bin/sh\n{plugin}' >"$2/kubectl-mycelium"; chmod +x "$2/kubectl-mycelium";;
                 esac
                 shift
               done"#
        ),
    );
    machine.record(
        "kind",
        r#"case $1 in
             version) echo 'kind v0.27.0 go1.23.6 linux/amd64';;
             create) cat >"$MYCELIUM_HOME/config"; : >"$KUBECONFIG";;
             get) [ ! -e "$KUBECONFIG" ] || echo mycelium;;
           esac"#,
    );
    machine
}

#[track_caller]
fn make(machine: &Machine, arguments: &[&str]) -> String {
    let (ok, text) = machine.make(arguments);
    assert!(ok, "{text}");
    text
}

#[test]
fn cluster_is_created_reused_and_removed_without_rust() {
    let machine = laptop(NATIVE);
    let text = make(&machine, &["up", "CLUSTER=kind", "NODES=3"]);
    assert!(text.contains("THE TABLE") && !text.contains("warning"), "{text}");
    let read = |file| fs::read_to_string(machine.home().join(file)).unwrap();
    let config: serde_json::Value = serde_saphyr::from_str(&read("config")).unwrap();
    assert_eq!(config["nodes"].as_array().unwrap().len(), 3);
    assert_eq!(config["nodes"][2]["image"], config["nodes"][0]["image"]);
    assert!(read("applied").contains("example:0123456789ab") && !read("applied").contains(":dev"));
    assert_eq!(install::calls_with(&machine, "buildx build"), install::calls_with(&machine, "PROFILE=dev"));

    make(&machine, &["up"]);
    assert_eq!(install::calls_with(&machine, "kind create").len(), 1);
    let (ok, text) = machine.cluster(&["up"], &[("CLUSTER", "local")]);
    assert!(!ok && text.contains("a kind cluster is running"), "{text}");
    assert!(make(&machine, &["kubeconfig"]).ends_with("/kind.kubeconfig\n"));

    make(&machine, &["down"]);
    assert!(make(&machine, &["down"]).contains("There is no kind cluster"));
    assert_eq!(install::calls_with(&machine, "kind delete"), ["kind delete cluster --name mycelium"]);
}

#[test]
fn flags_of_the_cluster_program_reach_kind() {
    let machine = laptop(NATIVE);
    let (ok, text) = machine.cluster(&["up", "--cluster=kind", "--kind-image=localhost/node"], &[]);
    assert!(ok, "{text}");
    assert_eq!(install::calls_with(&machine, "--image localhost/node").len(), 1);
    assert!(machine.cluster(&["down"], &[]).0);
    assert_eq!(install::calls_with(&machine, "kind delete").len(), 1);
}

#[test]
fn mac_runs_the_plugin_in_the_kind_node() {
    let machine = laptop("exit 126");
    machine.record("uname", "echo Darwin");
    let (ok, text) = machine.make(&["up"]);
    assert!(!ok && text.contains("make up CLUSTER=kind"), "{text}");
    make(&machine, &["up", "CLUSTER=kind"]);
    assert_eq!(install::calls_with(&machine, "mycelium-control-plane kubectl-mycelium status").len(), 1);
}

#[test]
fn missing_weights_are_an_error() {
    let machine = laptop(NATIVE);
    fs::create_dir(machine.home()).unwrap();
    fs::write(machine.home().join("no-weights"), "").unwrap();
    let (ok, text) = machine.make(&["up", "CLUSTER=kind"]);
    assert!(!ok && text.contains("did not start within"), "{text}");
}

#[test]
fn small_docker_gets_a_warning_before_the_build() {
    let machine = laptop(NATIVE);
    fs::create_dir(machine.home()).unwrap();
    fs::write(machine.home().join("memory"), "4109737984").unwrap();
    let text = make(&machine, &["up", "CLUSTER=kind"]);
    let (before_build, _) = text.split_once("Building").unwrap();
    assert!(before_build.contains("warning: Docker has only 4109 MB of memory"), "{text}");
}

#[test]
fn mistakes_are_found_before_anything_is_created() {
    let machine = laptop(NATIVE);
    let assert_refused = |variable, words| {
        let (ok, text) = machine.make(&["up", "CLUSTER=kind", variable]);
        assert!(!ok && text.contains(words), "{words} in\n{text}");
        assert!(!machine.home().exists());
    };
    assert_refused("NODES=21", "NODES `21` is invalid");
    assert_refused("MYCELIUM_CLUSTER_NAME=a_b", "`a_b` is invalid");
    machine.record("docker", "echo 'permission denied' >&2; exit 1");
    assert_refused("NODES=1", "permission denied");
    machine.record("kind", "echo 'kind v0.9.0 go1.15.2 linux/amd64'");
    assert_refused("NODES=1", "kind 0.9.0 is too old to load images into the cluster: install kind 0.27 or newer");
    for tool in ["kind", "helm"] {
        fs::remove_file(machine.bin().join(tool)).unwrap();
    }
    assert_refused("NODES=1", "not in PATH: kind helm");
}
