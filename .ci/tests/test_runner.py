"""A test that fails once must fail the run. These tests run `.ci/test` and nextest on a small crate."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
GOOD = "#[test] fn good() {}\n"
# Fails in its first run, and passes in every later one.
FAILS_ONCE = 'fn once() { assert!(std::fs::File::create_new("failed").is_err(), "acknowledged write lost") }'


@pytest.fixture
def run(tmp_path):
    for name in [".ci/test", ".config/nextest.toml", "rust-toolchain.toml"]:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "Cargo.toml").write_text('[package]\nname = "sample"\nedition = "2024"\n[workspace]\n')
    (tmp_path / "Makefile").write_text("up:\n")
    (tmp_path / "mycelium-cluster").symlink_to(shutil.which("true"))

    def run(step, source, **variables):
        (tmp_path / "src").mkdir()
        (tmp_path / "src/lib.rs").write_text(source)
        variables |= {"CARGO_TARGET_DIR": str(tmp_path / "target"), "MYCELIUM_SIDECAR": str(tmp_path / "sidecar")}
        command = [tmp_path / ".ci/test", step]
        done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout

    return run


def test_passing_tests_and_doc_tests_are_counted(run):
    code, output = run("rust", "//! ```\n//! assert_eq!(1, 1);\n//! ```\n" + GOOD)
    assert (code, output.splitlines()[-1]) == (0, "tests: 2 passed, 0 failed")


def test_test_that_fails_once_fails_the_run(run):
    code, output = run("rust", f"{GOOD}#[test] {FAILS_ONCE}", NEXTEST_RETRIES="2")
    assert code == 1
    assert "acknowledged write lost" in output
    assert "tests: 1 passed, 1 failed" in output


def test_failed_doc_test_fails_the_run(run):
    code, output = run("rust", "//! ```\n//! assert_eq!(1, 2);\n//! ```\n" + GOOD)
    assert code == 1
    assert "tests: 1 passed, 1 failed" in output


def test_step_without_tests_fails_the_run(run):
    assert run("rust", "")[0] == 1


# `#[ignore]` marks a test that needs a cluster.
def test_totals_name_a_cluster_test_that_needed_its_retry(run):
    code, output = run("release", f"mod empty_cluster {{ mod release {{ #[test] #[ignore] {FAILS_ONCE} }} }}")
    assert code == 0
    assert "needed a retry: sample empty_cluster::release::once" in output


def test_cluster_test_of_stored_data_has_no_retry(run):
    code, output = run("cluster-all", f"mod store {{ #[test] #[ignore] {FAILS_ONCE} }}")
    assert code == 1
    assert "tests: 0 passed, 1 failed" in output
