"""The steps of a release that need no registry. They run in a small repository, with stand-ins for gh and make."""

import os
import shutil
import subprocess
import tarfile
import zipfile

import pytest
from commands import ROOT


@pytest.fixture
def publish(tmp_path):
    for folder in [".ci", "bin", "charts/one", "assets/python"]:
        (tmp_path / folder).mkdir(parents=True)
    for name in [".ci/publish", "LICENSE"]:
        shutil.copy(ROOT / name, tmp_path / name)
    for name in ["gh", "make"]:
        (tmp_path / "bin" / name).write_text(f'#!/bin/sh\nprintf "%s\\n" {name} "$@"\n')
        (tmp_path / "bin" / name).chmod(0o755)

    def run(*arguments, version="1.2.3", chart=None, **variables):
        (tmp_path / "Cargo.toml").write_text(f'[workspace.package]\nversion = "{version}"\n')
        (tmp_path / "charts/one/Chart.yaml").write_text(chart or f"version: {version}\nappVersion: {version}\n")
        defaults = {"GIT_TAG": f"v{version}", "GITHUB_REPOSITORY": "Owner/Mycelium", "ASSETS": f"{tmp_path}/assets"}
        defaults["DIST"] = f"{tmp_path}/assets/programs"
        variables = {"PATH": f"{tmp_path}/bin:{os.environ['PATH']}"} | defaults | variables
        command = [tmp_path / ".ci/publish", *arguments]
        return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)

    return run


@pytest.mark.parametrize("step", ["images", "assets", "more-assets"])
@pytest.mark.parametrize(
    ("fault", "error"),
    [
        ({"GIT_TAG": "v1.2.4"}, "GIT_TAG is 'v1.2.4', but Cargo.toml has version 1.2.3"),
        ({"GIT_TAG": ""}, "GIT_TAG is '', but"),
        ({"chart": "version: 1.2.3\nappVersion: 1.2.2\n"}, "appVersion in charts/one/Chart.yaml is 1.2.2"),
    ],
)
def test_nothing_is_published_with_another_version(publish, step, fault, error):
    done = publish(step, **fault)
    assert (done.returncode, done.stdout) == (1, "")
    assert error in done.stderr


def test_charts_receive_the_version_of_the_workspace(publish, tmp_path):
    publish("copy-version", chart='apiVersion: v2\nversion: 0.1.0\nappVersion: "0.1.0"\n')
    assert (tmp_path / "charts/one/Chart.yaml").read_text() == "apiVersion: v2\nversion: 1.2.3\nappVersion: 1.2.3\n"


@pytest.mark.parametrize("program", ["DEVCHAIN", "OPERATOR", "PLUGIN", "SIDECAR"])
def test_version_includes_the_commit(program):
    commit = subprocess.check_output(["git", "rev-parse", "--short=8", "HEAD"], cwd=ROOT, text=True).strip()
    version = subprocess.check_output([os.environ[f"MYCELIUM_{program}"], "--version"], text=True)
    assert version.split()[2:] == [f"({commit})"]


def test_registry_is_that_of_the_repository_in_lower_case(publish):
    assert publish("images").stdout.split()[-3:] == ["release", "REGISTRY=ghcr.io/owner/mycelium", "TAG=1.2.3"]


@pytest.mark.parametrize("version", ["1.2.3", "1.3.0-rc.1"])
def test_release_has_all_files_and_their_checksums(publish, tmp_path, version):
    with zipfile.ZipFile(tmp_path / "tool.whl", "w") as wheel:
        wheel.writestr("tool-1.data/scripts/tool", f"#!/bin/sh\necho 'tool {version} (0123abcd)'\n")
    assert "not version 0.0.1" in publish("pack", tmp_path / "tool.whl", version="0.0.1").stderr
    assert publish("pack", tmp_path / "tool.whl", version=version).returncode == 0
    (tmp_path / "assets/python/package.whl").write_text("wheel")
    (tmp_path / "assets/programs/SHA256SUMS").write_text("the sums of `make dist`")

    arguments = publish("assets", version=version).stdout.splitlines()
    assert arguments[:4] == ["gh", "release", "create", f"v{version}"]
    assert ("--prerelease" in arguments) == ("rc" in version)
    downloads = tmp_path / "downloads"
    downloads.mkdir()
    for file in (argument for argument in arguments[4:] if not argument.startswith("--")):
        shutil.copy(file, downloads)
    checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=downloads, text=True)
    assert checked.count(": OK") == 2
    with tarfile.open(next(downloads.glob(f"tool-{version}-linux-a*64.tar.gz"))) as archive:
        assert {entry.name: entry.mode for entry in archive} == {"tool": 0o755, "LICENSE": 0o644}


def test_later_files_extend_the_checksums_and_replace_nothing(publish, tmp_path):
    release = tmp_path / "release"
    release.mkdir()
    (release / "first.tar.gz").write_text("tested")
    (release / "SHA256SUMS").write_bytes(subprocess.check_output(["sha256sum", "first.tar.gz"], cwd=release))
    gh = 'case $2 in download) cat SHA256SUMS;; upload) shift 4; cp "$@" .;; esac'
    (tmp_path / "bin/gh").write_text(f"#!/bin/sh\ncd {release}\n{gh}\n")
    for name in ["first.tar.gz", "later.whl"]:
        (tmp_path / "assets/python" / name).write_text("built later")

    for _ in range(2):
        assert publish("more-assets").returncode == 0
        checked = subprocess.check_output(["sha256sum", "--check", "SHA256SUMS"], cwd=release, text=True)
        assert checked == "first.tar.gz: OK\nlater.whl: OK\n"
    assert (release / "first.tar.gz").read_text() == "tested"
