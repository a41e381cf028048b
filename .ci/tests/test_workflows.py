"""The workflows only call targets of the Makefile, so that all their steps also run on a developer's machine."""

import re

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


@pytest.mark.parametrize(
    ("workflow", "target", "names"), [("checks.yml", "test-all", parts.ALL), ("long.yml", "test-long", parts.PARTS)]
)
def test_workflow_runs_each_part_as_a_job(workflow, target, names):
    job = WORKFLOWS[workflow]["jobs"]["test"]
    assert job["strategy"]["matrix"]["part"] == [name for name in names if name != "kind"]
    assert {"run": f"make {target}", "env": {"ONLY": "${{ matrix.part }}"}} in job["steps"]


def test_kind_runs_outside_a_container():
    assert "container" not in WORKFLOWS["long.yml"]["jobs"]["kind"]


def earlier(job):
    """The jobs that must succeed before a job of the release starts."""
    needs = RELEASE[job].get("needs", [])
    return {name for direct in ([needs] if isinstance(needs, str) else needs) for name in {direct, *earlier(direct)}}


def test_release_publishes_only_after_all_checks_and_builds():
    publishing = {name for name, job in RELEASE.items() if "write" in job.get("permissions", {}).values()}
    assert all(earlier(name) >= RELEASE.keys() - publishing for name in publishing)
    assert "images" in earlier("charts")
    assert all("charts" in earlier(name) for name in publishing - {"images", "charts"})
