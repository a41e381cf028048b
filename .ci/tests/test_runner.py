"""A test that fails once must fail the run. These tests run `.ci/test` and nextest on a small crate."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
GOOD = "#[test] fn good() {}\n"
# Fails in its first run, and passes in every later one.
FAILS_ONCE = 'fn once() { assert!(std::fs::File::create_new("failed").is_err(), "acknowledged write lost") }'


@pytest.fixture
def run(tmp_path):
    for name in [".ci", ".config"]:
        shutil.copytree(ROOT / name, tmp_path / name)
    shutil.copy(ROOT / "rust-toolchain.toml", tmp_path)
    (tmp_path / ".config/slow-tests.ini").write_text("[rust-slow]\nslow\n")
    (tmp_path / "home").mkdir()
    (tmp_path / "home/venv").symlink_to(sys.prefix)
    (tmp_path / "Cargo.toml").write_text('[package]\nname = "sample"\nedition = "2024"\n[workspace]\n')
    (tmp_path / "Makefile").write_text("%:\n\t@true\n")
    (tmp_path / "mycelium-cluster").symlink_to(shutil.which("true"))

    def run(step, source, **variables):
        (tmp_path / "src").mkdir(exist_ok=True)
        (tmp_path / "src/lib.rs").write_text(source)
        paths = {"CARGO_TARGET_DIR": "target", "MYCELIUM_SIDECAR": "sidecar", "MYCELIUM_HOME": "home"}
        variables = {"CI": ""} | {name: str(tmp_path / path) for name, path in paths.items()} | variables
        command = [tmp_path / ".ci/test", step]
        done = subprocess.run(command, env=os.environ | variables, capture_output=True, text=True, check=False)
        return done.returncode, done.stdout

    return run


def test_passing_tests_and_doc_tests_are_counted(run):
    code, output = run("rust docs", "//! ```\n//! assert_eq!(1, 1);\n//! ```\n" + GOOD)
    # `make docs` counts as the third test.
    assert (code, output.splitlines()[-1]) == (0, "tests: 3 passed, 0 failed, 0 skipped")


def test_test_that_fails_once_fails_the_run(run):
    code, output = run("rust", f"{GOOD}#[test] {FAILS_ONCE}", NEXTEST_RETRIES="2")
    assert code == 1
    assert "acknowledged write lost" in output
    assert "tests: 1 passed, 1 failed" in output


def test_failed_doc_test_fails_the_run(run):
    code, output = run("rust,docs", "//! ```\n//! assert_eq!(1, 2);\n//! ```\n" + GOOD)
    assert code == 1
    assert "tests: 2 passed, 1 failed" in output


def test_step_without_tests_fails_the_run(run):
    assert run("rust", "")[0] == 1


# `#[ignore]` marks a test that needs a cluster.
def test_cluster_test_that_fails_once_fails_the_run(run):
    source = f"mod empty_cluster {{ mod release {{ #[test] #[ignore] {FAILS_ONCE} }} }}"
    code, output = run("release", source, NEXTEST_RETRIES="2")
    assert code == 1
    assert "tests: 0 passed, 1 failed" in output


def test_slow_test_runs_only_in_its_step(run):
    source = f"{GOOD}#[test] fn slow() {{ panic!() }}"
    assert run("rust", source)[1].endswith("tests: 1 passed, 0 failed, 0 skipped\n")
    assert run("rust-slow", source)[1].endswith("tests: 0 passed, 1 failed, 0 skipped\n")


@pytest.mark.parametrize(("step", "reason"), [("rust", "cannot create namespaces"), ("subnet", "no such tool")])
def test_test_without_its_tool_is_skipped_and_fails_in_ci(run, tmp_path, step, reason):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/unshare").symlink_to(shutil.which("false"))
    (tmp_path / "e2e/subnet").mkdir(parents=True)
    tests = "import pytest\ndef test_good(): assert pytest\ndef test_other(): pytest.skip('no such tool')\n"
    (tmp_path / "e2e/subnet/test_sample.py").write_text(tests)
    source = f"{GOOD}#[test] fn store_leaves_space_on_the_volume() {{ panic!() }}"
    for ci, code, totals in [("", 0, "0 failed, 1 skipped"), ("true", 1, "1 failed, 0 skipped")]:
        ended, output = run(step, source, CI=ci, PATH=f"{tmp_path / 'bin'}:{os.environ['PATH']}")
        assert (ended, output.splitlines()[-1]) == (code, f"tests: 1 passed, {totals}")
        assert reason in output.rpartition("\n\n")[2]


def test_each_step_is_recorded_with_its_commit(run, tmp_path):
    git = ["git", "-C", tmp_path, "-c", "user.name=Test", "-c", "user.email=test@example.org"]
    subprocess.run([*git, "init", "--quiet"], check=True)
    subprocess.run([*git, "commit", "--quiet", "--allow-empty", "--message=first"], check=True)
    first = subprocess.check_output([*git, "rev-parse", "--short", "HEAD"], text=True).strip()
    run("rust rust-slow", GOOD)
    rows = [line.split("\t") for line in (tmp_path / "home/test-steps.tsv").read_text().splitlines()]
    assert [row[:3] for row in rows] == [["rust", first, "passed"], ["rust-slow", first, "failed"]]
    assert all(row[3].isdigit() for row in rows)

    subprocess.run([*git, "commit", "--quiet", "--allow-empty", "--message=second"], check=True)
    listed = run("--list", GOOD)[1]
    assert re.search(rf"quick +rust +passed in \d+ s at {first}, commits since: 1\n +python +has not run", listed)
