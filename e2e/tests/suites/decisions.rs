//! Decisions of `make up` and `make install` on other machines: without their requirements, and with fake `docker` and
//! `kind` programs in PATH.

#![expect(clippy::unwrap_used, reason = "a failed helper fails the test")]

mod install;

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    process::{Command, Output},
};

use tempfile::TempDir;

/// A directory of programs that is used as the whole PATH.
struct Machine {
    folder: TempDir,
}

impl Machine {
    /// A machine with basic shell tools only.
    fn bare() -> Self {
        let machine = Self { folder: tempfile::tempdir().unwrap() };
        for tool in ["sh", "sed", "awk", "head", "sort", "df", "dirname", "uname", "cat", "id", "grep", "mkdir"] {
            machine.link(tool);
        }
        machine
    }

    fn bin(&self) -> PathBuf {
        let bin = self.folder.path().join("bin");
        fs::create_dir_all(&bin).unwrap();
        bin
    }

    fn home(&self) -> PathBuf {
        self.folder.path().join("home")
    }

    fn link(&self, tool: &str) {
        let real = ["/bin", "/usr/bin"].iter().map(|folder| Path::new(folder).join(tool)).find(|path| path.exists());
        symlink(real.unwrap(), self.bin().join(tool)).unwrap();
    }

    /// A program that appends its call to `calls` and then runs `script`.
    fn record(&self, tool: &str, script: &str) {
        let path = self.bin().join(tool);
        let _ = fs::remove_file(&path);
        let calls = self.folder.path().join("calls");
        fs::write(&path, format!("#!/bin/sh\necho \"{tool} $*\" >>{}\n{script}\n", calls.display())).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn calls(&self) -> Vec<String> {
        let text = fs::read_to_string(self.folder.path().join("calls")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    fn run(&self, program: &Path, args: &[&str], env: &[(&str, &str)]) -> Output {
        let mut command = Command::new(program);
        command.args(args).env_clear().env("PATH", self.bin()).env("MYCELIUM_HOME", self.home());
        command.env("CARGO_TARGET_DIR", self.folder.path().join("target"));
        command.envs(env.iter().copied()).current_dir(checkout()).output().unwrap()
    }

    fn preflight(&self, env: &[(&str, &str)]) -> (bool, String) {
        let output = self.run(&checkout().join("e2e/preflight.sh"), &[], env);
        (output.status.success(), String::from_utf8(output.stderr).unwrap())
    }

    fn make(&self, args: &[&str]) -> (bool, String) {
        let output = self.run(&e2e::packages::find("make").unwrap(), args, &[]);
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    fn cluster(&self, args: &[&str], env: &[(&str, &str)]) -> (bool, String) {
        let output = self.run(Path::new(env!("CARGO_BIN_EXE_mycelium-cluster")), args, env);
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(text).unwrap())
    }
}

fn checkout() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").canonicalize().unwrap()
}

/// A machine with Docker and kind. Its cluster is ready immediately.
fn docker_machine() -> Machine {
    let machine = Machine::bare();
    let built = machine.folder.path().join(if cfg!(debug_assertions) { "target/debug" } else { "target/release" });
    fs::create_dir_all(&built).unwrap();
    fs::write(built.join("kubectl-mycelium"), "the plugin").unwrap();
    machine.record("docker", "case \"$*\" in *inspect*) echo sha256:0123456789abcdef0123;; esac");
    machine.record("kind", "case \"$*\" in 'get kubeconfig'*) echo '{}';; *kubeconfig=*) for w; do case $w in --kubeconfig=*) echo '{}' >${w#*=};; esac; done;; esac");
    machine.record("helm", "case \"$*\" in 'get manifest'*) exit 1;; esac");
    machine.record(
        "kubectl",
        r#"case "$*" in
        diff*) cat >/dev/null; exit 1;;
        apply*) cat >/dev/null;;
        'get deployments'*) echo '{"items":[]}';;
        'get --filename'*) cat >/dev/null; echo '{"items":[{"kind":"Validator","metadata":{"name":"val-1","generation":1},"status":{"observedGeneration":1,"group":{"role":"leader"},"conditions":[{"type":"Ready","status":"True"}]}}]}';;
        'mycelium status --all-namespaces') echo 'THE TABLE';;
        esac"#,
    );
    machine
}

#[test]
fn preflight_reports_all_missing_requirements() {
    let machine = Machine::bare();
    machine.record("id", "echo 1000");
    machine.record("df", "printf 'head\\nfs 1 1 1048576 1%% /\\n'");
    let (ok, text) = machine.preflight(&[("CLUSTER", "local")]);
    assert!(!ok);
    for part in [
        "Rust is not installed",
        "C compiler",
        "Python is not installed",
        "root is required",
        "not Debian",
        "1 GB are free",
        "make demo",
    ] {
        assert!(text.contains(part), "{part} in\n{text}");
    }
    let lines = text.lines().filter(|line| line.starts_with("  - ")).count();
    assert!(text.contains(&format!("{lines} missing")), "{text}");
    assert!(!machine.home().exists(), "preflight.sh changes nothing");
}

#[test]
fn demo_and_tests_name_only_the_tools_that_they_need() {
    let machine = Machine::bare();
    machine.record("id", "echo 1000");
    for target in ["demo", "test"] {
        let (ok, text) = machine.make(&[target]);
        assert!(!ok && text.contains("Rust is not installed") && text.contains("Python is not installed"), "{text}");
        assert!(!text.contains("need root") && !text.contains("root is") && !text.contains("Debian"), "{text}");
    }
}

#[test]
fn preflight_reports_old_versions_with_the_fix() {
    let machine = Machine::bare();
    machine.record("cargo", "echo 'cargo 1.70.0 (abc 2023-01-01)'");
    let (ok, text) = machine.preflight(&[("CLUSTER", "local")]);
    assert!(!ok);
    assert!(text.contains("Rust 1.70.0 is too old") && text.contains("rustup update"), "{text}");
}

#[test]
fn docker_needs_neither_root_nor_debian() {
    let machine = docker_machine();
    machine.record("id", "echo 1000");
    let (_, text) = machine.preflight(&[("CLUSTER", "kind")]);
    assert!(!text.contains("root is required") && !text.contains("not Debian"), "{text}");
}

#[test]
fn kind_without_docker_is_rejected_with_the_fix() {
    let machine = docker_machine();
    machine.record("docker", "exit 1");
    let (ok, text) = machine.preflight(&[("CLUSTER", "kind")]);
    assert!(!ok && text.contains("Docker is not running") && text.contains("CLUSTER=local"), "{text}");
    let (ok, text) = machine.cluster(&["up"], &[("CLUSTER", "kind")]);
    assert!(!ok && text.contains("`docker info` failed") && text.contains("CLUSTER=local"), "{text}");
}

#[test]
fn unknown_cluster_is_rejected() {
    let machine = Machine::bare();
    let (ok, text) = machine.preflight(&[("CLUSTER", "minikube")]);
    assert!(!ok && text.contains("CLUSTER=local"), "{text}");
    let (ok, text) = machine.cluster(&["up"], &[("CLUSTER", "minikube")]);
    assert!(!ok && text.contains("choose local or kind"), "{text}");
}

#[test]
fn up_creates_a_kind_cluster() {
    let machine = docker_machine();
    let (ok, text) = machine.cluster(&["up"], &[("CLUSTER", "kind"), ("NODES", "3")]);
    assert!(ok, "{text}");
    assert!(text.contains("THE TABLE") && text.contains("KUBECONFIG="), "{text}");
    assert!(text.contains("kubectl mycelium status"), "{text}");
    assert_eq!(fs::read_to_string(machine.home().join("bin/kubectl-mycelium")).unwrap(), "the plugin");
    let calls = machine.calls();
    let position = |start: &str| {
        let found = calls.iter().position(|call| call.starts_with(start));
        found.unwrap_or_else(|| panic!("{start} not in {calls:#?}"))
    };
    let order = [
        "docker info",
        "kind create cluster --name mycelium",
        "docker build --target operator --tag localhost/mycelium/operator:dev --provenance=false",
        "docker build --target sidecar",
        "docker build --target devchain",
        "docker build --target example",
        "docker build --target bittensor-11",
        "kind load docker-image --name mycelium localhost/mycelium/operator:0123456789ab",
        "helm upgrade --install --create-namespace mycelium-crds",
        "helm upgrade --install --create-namespace mycelium ",
        "kubectl apply --server-side",
    ];
    let positions: Vec<usize> = order.iter().map(|start| position(start)).collect();
    assert!(positions.is_sorted(), "{positions:?} {calls:#?}");
    assert!(calls[positions[9]].contains("operator.image.tag=0123456789ab"), "{}", calls[positions[9]]);
    let config = fs::read_to_string(machine.home().join("kind-config.yaml")).unwrap();
    assert_eq!(config.matches("role: worker").count(), 2, "{config}");
}

#[test]
fn kind_cluster_is_reused_and_deleted_without_root() {
    let machine = docker_machine();
    assert!(machine.cluster(&["up"], &[("CLUSTER", "kind")]).0);
    machine.record("kind", "case \"$*\" in 'get clusters') echo mycelium;; 'get kubeconfig'*) echo '{}';; esac");
    let before = machine.calls().len();
    let (ok, text) = machine.cluster(&["up"], &[]);
    assert!(ok, "{text}");
    assert!(!machine.calls()[before..].iter().any(|call| call.starts_with("kind create")), "{:#?}", machine.calls());
    let (ok, text) = machine.cluster(&["up"], &[("CLUSTER", "local")]);
    assert!(!ok && text.contains("a kind cluster is running"), "{text}");
    let (ok, text) = machine.cluster(&["down"], &[]);
    assert!(ok, "{text}");
    assert!(machine.calls().iter().any(|call| call == "kind delete cluster --name mycelium"));
    let (ok, text) = machine.cluster(&["down"], &[]);
    assert!(ok && text.contains("There was no cluster"), "{text}");
}

#[test]
fn up_works_again_with_the_path_that_it_prints() {
    let machine = docker_machine();
    assert!(machine.cluster(&["up"], &[("CLUSTER", "kind")]).0);
    let path = format!("{}:{}", machine.home().join("bin").display(), machine.bin().display());
    let (ok, text) = machine.cluster(&["up"], &[("PATH", &path)]);
    assert!(ok, "{text}");
    assert_eq!(fs::read_link(machine.home().join("bin/helm")).unwrap(), machine.bin().join("helm"));
}

#[test]
fn make_up_compiles_only_the_tools_for_kind() {
    let machine = docker_machine();
    let compiles_sidecar = |args: &[&str]| {
        let (ok, text) = machine.make(&[&["--dry-run", "up"], args].concat());
        assert!(ok && text.contains("--bin kubectl-mycelium"), "{text}");
        text.contains("--bin mycelium-sidecar")
    };
    assert!(compiles_sidecar(&[]), "a running Docker does not choose kind");
    assert!(!compiles_sidecar(&["CLUSTER=kind"]));
    assert!(machine.cluster(&["up"], &[("CLUSTER", "kind")]).0);
    assert!(!compiles_sidecar(&[]), "the cluster exists");
}

#[test]
fn make_up_on_a_mac_stops_before_the_build_with_the_fix() {
    let machine = docker_machine();
    machine.record("uname", "echo Darwin");
    let (ok, text) = machine.make(&["up", "CLUSTER=kind"]);
    assert!(!ok && text.contains("needs Linux") && text.contains("make install"), "{text}");
}
