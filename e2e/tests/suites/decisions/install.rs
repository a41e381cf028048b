//! Tests `make install` with a fake image builder and a fake cluster. The real Helm renders the chart.
//! `empty_cluster/dockerfile.rs` tests it without fakes.

use std::fs;

use super::Machine;

const REGISTRY: &str = "REGISTRY=registry.example/me";
const ENDPOINTS: &str = "SET=gateway.endpoints={ws://a.example,ws://b.example},network.netuid=7";

/// Answers of an empty cluster with two nodes.
const KUBECTL: &str = r#"
    'config current-context') echo production;;
    *'config view'*) echo https://cluster.example;;
    *'--raw /version') printf '{\n  "gitVersion": "v1.33.2-eks-1"\n}';;
    *'get nodes'*) printf 'linux/arm64\nlinux/arm64\n';;"#;

const BUILDER: &str = r#"case $1 in --version) echo 'Docker version 28.2.2';; info) echo amd64;; esac
    while [ $# -gt 0 ]; do [ "$1" != --iidfile ] || printf sha256:0123456789abcdef >"$2"; shift; done"#;

/// Revision 2 is in effect although its pods were slow, and the cluster rejected revision 3.
const HISTORY: &str = r"REVISION\tUPDATED\tSTATUS\n1 \tMon\tdeployed\n2 \tTue\tfailed \tcontext deadline exceeded\n3 \tWed\tfailed \tnamespaces typo not found\n";

/// A machine without Rust. `answers` are cases that come before those of [`KUBECTL`].
pub(super) fn laptop(answers: &str) -> Machine {
    let machine = Machine::bare();
    for tool in ["bash", "cut", "mktemp", "rm", "xargs", "echo"] {
        machine.link(tool);
    }
    machine.record("docker", BUILDER);
    machine.record("kubectl", &format!("case \"$*\" in {answers} {KUBECTL} esac"));
    let helm = e2e::packages::helm().unwrap();
    let helm = helm.display();
    let folder = machine.folder.path().display();
    machine.record(
        "helm",
        &format!(
            "case $1 in template) exec {helm} \"$@\";; get) cat {folder}/earlier;; history) printf '{HISTORY}';; esac
             case \"$*\" in *'--values -'*) cat >{folder}/passed;; esac"
        ),
    );
    machine
}

fn install(machine: &Machine, variables: &[&str]) -> (bool, String) {
    machine.make(&[&["install"], variables].concat())
}

pub(super) fn calls_with(machine: &Machine, part: &str) -> Vec<String> {
    machine.calls().into_iter().filter(|call| call.contains(part)).collect()
}

#[track_caller]
fn assert_refused(machine: &Machine, variables: &[&str], words: &str) {
    let (ok, text) = install(machine, variables);
    assert!(!ok && text.contains(words), "{words} in\n{text}");
    assert!(calls_with(machine, "--iidfile").is_empty() && calls_with(machine, "helm upgrade").is_empty());
}

#[test]
fn images_are_built_for_the_processor_of_the_named_cluster() {
    let machine = laptop("");
    let (ok, text) = install(&machine, &[REGISTRY, ENDPOINTS]);
    assert!(ok && text.contains("Cluster: production at https://cluster.example, Kubernetes 1.33"), "{text}");
    assert_eq!(calls_with(&machine, "buildx build --provenance=false --platform=linux/arm64").len(), 2);
    assert_eq!(calls_with(&machine, "--load --tag").len(), 2);
    let pushed = ["operator", "sidecar"].map(|part| format!("docker push registry.example/me/{part}:0123456789ab"));
    assert_eq!(calls_with(&machine, " push "), pushed);
    let upgrades = calls_with(&machine, "helm upgrade");
    assert!(upgrades.len() == 2 && upgrades.iter().all(|call| call.contains("--kube-context production")));
    for part in ["{ws://a.example,ws://b.example},network.netuid=7", "sidecar.image.tag=0123456789ab"] {
        assert!(upgrades[1].contains(part), "{part} in {}", upgrades[1]);
    }
}

#[test]
fn mistakes_are_found_before_the_build() {
    let usual = [REGISTRY, ENDPOINTS];
    for (variable, words) in [
        ("REGISTRY=", "REGISTRY is not set"),
        ("REGISTRY=https://registry.example/me", "without a scheme"),
        ("REGISTRY=registry.example/Me", "lowercase"),
        ("REGISTRY=registry.example/me:1", "or a tag"),
        ("REGISTRY=me/mycelium", "has no host"),
        ("REGISTRY=kind", "needs kind"),
        ("BUILDER=kaniko", "choose docker, podman or buildah"),
        ("SET=", "gateway.endpoints and network.endpoints are empty"),
        ("SET=netwrok.netuid=1", "netwrok"),
        ("VALUES=missing.yaml", "missing.yaml"),
        ("INSTALL_FLAGS=--allow-downgrade", "needs REGISTRY=k3s"),
    ] {
        assert_refused(&laptop(""), &[REGISTRY, ENDPOINTS, variable], words);
    }
    for (answer, words) in [
        ("*current-context) exit 1;;", "kubectl has no current context"),
        ("*/version) exit 1;;", "does not respond"),
        (r#"*/version) echo '{"gitVersion":"v1.32.9"}';;"#, "runs Kubernetes 1.32"),
        ("*can-i*) exit 1;;", "administrator"),
        (r"*'get nodes'*) printf 'linux/arm64\nlinux/amd64\n';;", "set PLATFORM"),
    ] {
        assert_refused(&laptop(answer), &usual, words);
    }
    for (tool, words) in [("helm", "helm is not installed"), ("docker", "no image builder found")] {
        let machine = laptop("");
        fs::remove_file(machine.bin().join(tool)).unwrap();
        assert_refused(&machine, &usual, words);
    }
}

#[test]
fn only_the_deployments_must_become_ready() {
    let machine = laptop("");
    let (ok, text) = install(&machine, &[REGISTRY, ENDPOINTS]);
    assert!(ok && !calls_with(&machine, "helm upgrade")[1].contains("--wait"), "Helm 4 waits for the Network: {text}");
    let last = machine.calls().pop().unwrap();
    assert!(last.contains("rollout status deployment") && last.contains("instance=mycelium "), "{last}");

    let (ok, text) = install(&laptop("*'rollout status'*) exit 1;;"), &[REGISTRY, ENDPOINTS]);
    assert!(!ok && text.contains("the release mycelium is not ready"), "{text}");
}

#[test]
fn podman_builds_if_docker_has_no_engine() {
    let machine = laptop("");
    machine.record("docker", "exit 1");
    machine.record("podman", BUILDER);
    let (ok, text) = install(&machine, &[REGISTRY, ENDPOINTS]);
    assert!(ok && calls_with(&machine, "podman push").len() == 2, "{text}");
    assert_eq!(calls_with(&machine, "--build-arg=BUILDPLATFORM=linux/amd64 --platform=linux/arm64").len(), 2);
}

#[test]
fn error_of_docker_is_shown() {
    let machine = laptop("");
    machine.record("docker", "echo 'permission denied on docker.sock' >&2; exit 1");
    assert_refused(&machine, &[REGISTRY, ENDPOINTS], "permission denied on docker.sock");
}

#[test]
fn refused_push_leaves_the_cluster_alone() {
    let machine = laptop("");
    machine.record("docker", &format!("[ $1 != push ] || exit 1\n{BUILDER}"));
    let (ok, text) = install(&machine, &[REGISTRY, ENDPOINTS]);
    assert!(!ok && text.contains("`docker login registry.example`"), "{text}");
    assert!(calls_with(&machine, "helm upgrade").is_empty());
}

#[test]
fn upgrade_keeps_the_names_and_values_of_the_release() {
    let machine = laptop("*clusterrole/*) printf 'tao bittensor';; *crd/*) printf 'crds default';;");
    let earlier = "devchain:\n  enabled: true\n";
    fs::write(machine.folder.path().join("earlier"), earlier).unwrap();
    let (ok, text) = install(&machine, &[REGISTRY]);
    assert!(ok && text.contains("upgrade tao in the namespace bittensor"), "{text}");
    assert_eq!(fs::read_to_string(machine.folder.path().join("passed")).unwrap(), earlier);
    assert_eq!(calls_with(&machine, "helm get values tao --revision 2 ").len(), 2);
    let upgrades = calls_with(&machine, "helm upgrade");
    assert!(upgrades[0].contains(" crds ") && upgrades[0].ends_with("--namespace default"), "{upgrades:?}");
    assert!(upgrades[1].contains("devchain.image.tag=0123456789ab"), "{upgrades:?}");

    // Values that cannot be read are not replaced by none.
    let machine = laptop("*clusterrole/*) printf 'tao bittensor';;");
    machine.record("helm", "echo 1; [ $1 != get ]");
    assert_refused(&machine, &[REGISTRY, ENDPOINTS], "error: ");
}

#[test]
fn kind_needs_no_registry() {
    let machine = laptop("*current-context) echo kind-mine;;");
    machine.record("kind", "");
    let (ok, text) = install(&machine, &["REGISTRY=kind", "SET=devchain.enabled=true"]);
    assert!(ok && calls_with(&machine, " push ").is_empty(), "{text}");
    assert_eq!(calls_with(&machine, "kind load docker-image --name mine localhost/mycelium/").len(), 3);

    let machine = laptop("");
    machine.record("kind", "");
    assert_refused(&machine, &["REGISTRY=kind", ENDPOINTS], "the context is `production`");

    machine.record("kind", "echo 'kind v0.26.0 go1.23.4 linux/amd64'");
    assert_refused(&machine, &["REGISTRY=kind", ENDPOINTS], "kind 0.26.0 is too old");
}

#[test]
fn without_the_plugin_k3s_gets_the_images_only_if_it_is_the_whole_cluster() {
    let server = |nodes: &str| {
        let machine = laptop(&format!("*metadata.uid*) printf '{nodes}';;"));
        machine.link("env");
        machine.record("sudo", r#"exec "$@""#);
        machine.record("install", "");
        machine.record("k3s", "[ $1 != kubectl ] || printf own");
        machine
    };
    let variables = ["REGISTRY=k3s", ENDPOINTS];
    let machine = server("own");
    let (ok, text) = install(&machine, &variables);
    assert!(ok && calls_with(&machine, " push ").is_empty(), "{text}");
    for part in ["docker save --output", "ctr --namespace k8s.io images import", "/var/lib/rancher/k3s/agent/images/"] {
        assert!(
            calls_with(&machine, part).iter().any(|call| call.contains("mycelium-sidecar-0123456789ab.tar")),
            "{part}"
        );
    }

    assert_refused(&server("own other"), &variables, "has several: name a registry");
    assert_refused(&server("other"), &variables, "is not the k3s cluster on this machine");
    assert_refused(&laptop(""), &variables, "needs k3s on this machine");
}

#[test]
fn plugin_installs_on_k3s_without_kubectl_and_helm() {
    let server = |plugin: &str| {
        let machine = laptop("");
        for tool in ["kubectl", "helm"] {
            fs::remove_file(machine.bin().join(tool)).unwrap();
        }
        machine.record("plugin", plugin);
        let programs = machine.folder.path().join("target/programs");
        fs::create_dir_all(&programs).unwrap();
        fs::rename(machine.bin().join("plugin"), programs.join("kubectl-mycelium")).unwrap();
        machine
    };
    let machine = server("");
    let (ok, text) = install(&machine, &["REGISTRY=k3s", ENDPOINTS]);
    let last = machine.calls().pop().unwrap();
    assert!(ok && last.starts_with("plugin install --set gateway.endpoints={ws://a.example,"), "{text}{last}");
    assert!(last.matches("--images").count() == 2 && !last.contains("--yes"), "a new k3s needs an answer: {last}");

    machine.record("k3s", "");
    let (ok, text) = install(&machine, &["REGISTRY=k3s", "SET=devchain.enabled=true"]);
    let last = machine.calls().pop().unwrap();
    assert!(ok && last.ends_with("/devchain.tar --yes"), "{text}{last}");

    let machine = server(r#"case "$*" in *--check*) echo 'FAILED memory'; exit 1;; esac"#);
    assert_refused(&machine, &["REGISTRY=k3s"], "FAILED memory");
    assert_refused(&machine, &["REGISTRY=k3s"], "pass it in INSTALL_FLAGS");

    let machine = server("");
    let flags = "--pod-network=10.52.0.0/15 --allow-downgrade";
    let (ok, text) = install(&machine, &["REGISTRY=k3s", &format!("INSTALL_FLAGS={flags}")]);
    let calls = calls_with(&machine, &format!("plugin install {flags} "));
    assert!(ok && calls.len() == 2, "both the check and the installation need the flags: {text}{calls:?}");
}
