//! Tests what `make up` and `make install` decide on other kinds of host: with missing prerequisites, and with fake
//! `docker` and `kind` commands in `PATH`.

#![expect(clippy::unwrap_used, reason = "a failed helper fails the test")]

mod install;
mod kind;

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
fn disk_space_is_checked_again_after_a_smaller_build() {
    let machine = Machine::bare();
    fs::create_dir_all(machine.folder.path().join("target/debug")).unwrap();
    machine.record("df", "printf 'head\\nfs 1 1 2097152 1%% /\\n'");
    // Both directories are as large as after `make demo`.
    machine.record("du", "echo 4194304");
    let lacks_space = |goal| {
        let output = machine.run(&checkout().join("e2e/preflight.sh"), &[goal], &[]);
        String::from_utf8(output.stderr).unwrap().contains("but only 2 GB are free")
    };
    assert!(!lacks_space("build"));
    assert!(lacks_space("quick"));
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
fn unknown_cluster_is_rejected() {
    let machine = Machine::bare();
    let (ok, text) = machine.preflight(&[("CLUSTER", "minikube")]);
    assert!(!ok && text.contains("CLUSTER=local"), "{text}");
    let (ok, text) = machine.cluster(&["up"], &[("CLUSTER", "minikube")]);
    assert!(!ok && text.contains("choose local or kind"), "{text}");
}
