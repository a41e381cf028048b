"""The workflows only call targets of the Makefile, so that all their steps also run on a developer's machine."""

import json
import re
import subprocess

import pytest
import yaml
from commands import ROOT
from runner import parts

WORKFLOWS = {file.name: yaml.safe_load(file.read_text()) for file in ROOT.glob(".github/workflows/*")}
ACTIONS = [yaml.safe_load(file.read_text())["runs"] for file in ROOT.glob(".github/actions/*/action.y*ml")]
JOBS = [job for workflow in WORKFLOWS.values() for job in workflow["jobs"].values()]
STEPS = [step for job in JOBS + ACTIONS for step in job.get("steps", [])]
RELEASE = WORKFLOWS["release.yml"]["jobs"]


@pytest.mark.parametrize("line", sorted({step["run"] for step in STEPS if "run" in step}))
def test_step_only_calls_targets_of_make(line):
    # This also excludes expressions, whose values would become shell code.
    assert re.fullmatch(r"make( [\w./=-]+)+", line)
    makefiles = (ROOT / "Makefile").read_text() + (ROOT / ".ci/publish.mk").read_text()
    listed = " ".join(re.findall(r"(?m)^\.PHONY: (.*)", makefiles)).split()
    targets = {word for word in line.split()[1:] if "=" not in word and not word.startswith("--")}
    assert targets
    assert targets <= set(listed)


def test_actions_have_a_version():
    for action in (step["uses"] for step in STEPS if "uses" in step):
        assert re.fullmatch(r"\./.+|.+@v[\d.]+", action)


def test_jobs_have_a_timeout_and_only_read_by_default():
    assert all(workflow["permissions"] == {"contents": "read"} for workflow in WORKFLOWS.values())
    assert all("timeout-minutes" in job for job in JOBS if "steps" in job)


def test_push_runs_the_steps_of_ci_run():
    steps = [step for step in WORKFLOWS["checks.yml"]["jobs"]["test"]["steps"] if "run" in step]
    commands = [step["run"] + (f" ONLY='{step['env']['ONLY']}'" if "env" in step else "") for step in steps]
    expected = re.findall(r"(?m)^step (.*?)(?: [>|].*)?$", (ROOT / ".ci/run").read_text())
    # The action `prepare-tests` installs the packages.
    assert ["make test-packages", *commands] == [f"make {step}" for step in expected]


def test_each_part_is_in_one_group_of_the_long_workflow():
    # YAML reads the key `on` as a boolean.
    groups = WORKFLOWS["long.yml"][True]["workflow_dispatch"]["inputs"]["group"]["options"]
    found = ["kind"]
    for group in groups:
        line = subprocess.check_output([ROOT / ".ci/test", "--matrix", group], text=True)
        found += json.loads(line.removeprefix("parts="))
    assert sorted(found) == sorted(parts.PARTS)


def test_kind_runs_outside_a_container():
    assert "container" not in WORKFLOWS["long.yml"]["jobs"]["kind"]


def earlier(job):
    """The jobs that must succeed before a job of the release starts."""
    needs = RELEASE[job].get("needs", [])
    return {name for direct in ([needs] if isinstance(needs, str) else needs) for name in {direct, *earlier(direct)}}


def test_release_depends_only_on_quick_tests_and_the_installation():
    gates = {"version", "quick", "install"}
    assert earlier("github") == earlier("images") == gates
    publishing = [name for name, job in RELEASE.items() if "write" in job.get("permissions", {}).values()]
    assert all(earlier(name) >= gates for name in publishing)


def test_release_publishes_the_files_that_were_installed():
    install = WORKFLOWS["install.yml"]["jobs"]
    for job in [install["dist"], install["k3s"], RELEASE["github"]]:
        assert [step["with"]["name"] for step in job["steps"] if "-artifact@" in step.get("uses", "")] == ["dist"]
    assert {"run": "make dist"} in install["dist"]["steps"]
