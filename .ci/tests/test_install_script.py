"""The `install.sh` of a release, with small stand-ins for the programs. A web server on the loopback has the files."""

import os
import re
import subprocess
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer

import pytest
from commands import ROOT

VERSION = re.findall(r'(?m)^version = "(.+)"$', (ROOT / "Cargo.toml").read_text())[0]
PROGRAMS = ["kubectl-mycelium", "mycelium-sidecar"]


@pytest.fixture
def url(tmp_path):
    with ThreadingHTTPServer(
        ("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path / "dist")
    ) as server:
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def make_dist(folder, **variables):
    for name in PROGRAMS:
        (folder / name).write_text(f"#!/bin/sh\necho {name} {VERSION}\n")
        (folder / name).chmod(0o755)
    variables |= {"PATH": os.environ["PATH"], "DIST": folder / "dist", "MYCELIUM_CLUSTER": "true"}
    for step in (["pack", *PROGRAMS], ["dist"]):
        subprocess.run([ROOT / ".ci/publish", *step], env=variables, cwd=folder, check=True)
    return (folder / "dist/install.sh").read_text()


def piped(folder, script):
    variables = {"PATH": os.environ["PATH"], "PREFIX": folder / "my prefix"}
    return subprocess.run(["sh"], input=script, env=variables, cwd=folder, capture_output=True, text=True, check=False)


def test_script_installs_both_programs_and_records_the_release(tmp_path, url):
    done = piped(tmp_path, make_dist(tmp_path, DIST_URL=url, REGISTRY="registry.example/m"))
    assert done.returncode == 0, done.stderr
    for name in PROGRAMS:
        assert subprocess.check_output([tmp_path / "my prefix/bin" / name], text=True) == f"{name} {VERSION}\n"
    recorded = {file.name: file.read_text() for file in (tmp_path / "my prefix/share/mycelium").iterdir()}
    assert recorded == {"url": f"{url}\n", "registry": "registry.example/m\n"}


@pytest.mark.parametrize(
    ("damage", "error"),
    [
        (lambda file: file.write_bytes(file.read_bytes()[:-1]), "has the SHA-256 sum"),
        (lambda file: file.unlink(), "cannot get"),
        (lambda file: file.with_name("SHA256SUMS").write_text("<html>"), "the release has no kubectl-mycelium"),
    ],
)
def test_damaged_release_installs_nothing(tmp_path, url, damage, error):
    script = make_dist(tmp_path, DIST_URL=url)
    damage(next(tmp_path.glob("dist/mycelium-sidecar-*")))
    done = piped(tmp_path, script)
    assert (done.returncode, list(tmp_path.glob("my prefix/bin/*"))) == (1, [])
    assert error in done.stderr


def test_half_a_script_does_nothing(tmp_path, url):
    script = make_dist(tmp_path, DIST_URL=url)
    piped(tmp_path, script[: script.index("  place 755 kubectl-mycelium")])
    assert not (tmp_path / "my prefix").exists()


def test_only_a_tag_gives_the_script_an_address(tmp_path):
    script = make_dist(tmp_path, GITHUB_REPOSITORY="Owner/Mycelium")
    assert "set MYCELIUM_URL" in piped(tmp_path, script).stderr
    script = make_dist(tmp_path, GITHUB_REPOSITORY="Owner/Mycelium", GIT_TAG=f"v{VERSION}")
    assert f"\nurl=https://github.com/Owner/Mycelium/releases/download/v{VERSION}\n" in script
    assert "\nregistry=ghcr.io/owner/mycelium\n" in script
