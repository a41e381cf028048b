"""The two jobs of a release that write to a registry: the step `publish` of `.ci/test`.

The programs are those of the tests, because `make release` would compile optimised ones.
"""

import json
import os
import runpy
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from commands import ROOT

CRANE = os.environ["CRANE"]
CLUSTER = Path(os.environ["MYCELIUM_SIDECAR"]).with_name("mycelium-cluster")
SCRIPT = runpy.run_path(str(ROOT / ".ci/publish"))
VERSION = SCRIPT["checked_version"](needs_tag=False)
IMAGES = {"devchain", "example", "operator", "sidecar"}


def is_listening(address: tuple[str, int]) -> bool:
    """Whether a server accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(address) == 0


@contextmanager
def temporary_registry() -> Iterator[str]:
    """The address of an empty registry on this machine."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = free.getsockname()
    host = f"127.0.0.1:{address[1]}"
    with tempfile.TemporaryDirectory() as folder:
        config = {"version": 0.1, "http": {"addr": host}, "storage": {"filesystem": {"rootdirectory": folder}}}
        config["log"] = {"level": "error", "accesslog": {"disabled": True}}
        Path(folder, "config.json").write_text(json.dumps(config))
        command = [os.environ["DOCKER_REGISTRY"], "serve", f"{folder}/config.json"]
        # It would read REGISTRY_TOKEN as one of its settings, and it logs each missing tag as an error.
        with subprocess.Popen(command, env={}, stderr=subprocess.DEVNULL) as server:
            try:
                while not is_listening(address):
                    if server.poll() is not None:
                        raise subprocess.CalledProcessError(server.returncode, command)
                    time.sleep(0.1)
                yield host
            finally:
                server.kill()


def crane(*arguments):
    return subprocess.check_output([CRANE, *arguments], text=True).strip()


def test_charts_need_only_one_architecture_and_tags_never_change(tmp_path):
    (tmp_path / "make").write_text(f'#!/bin/sh\nexec {CLUSTER} release --registry "${{3#*=}}" --tag "${{4#*=}}"\n')
    (tmp_path / "make").chmod(0o755)
    with temporary_registry() as host:
        variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "REGISTRY": f"{host}/to", "GIT_TAG": f"v{VERSION}"}
        variables |= {"REGISTRY_USER": "user", "REGISTRY_TOKEN": "token"}

        def publish(*arguments):
            command = [ROOT / ".ci/publish", *arguments]
            return subprocess.run(command, cwd=ROOT, env=os.environ | variables, check=False).returncode

        def published():
            return {name.removeprefix("to/") for name in crane("catalog", host).split()}

        assert publish("images") == 0
        assert published() == IMAGES | {"mycelium", "mycelium-crds"}

        # One machine has one processor, so a copy stands for the image of another one.
        sidecar = f"{host}/to/sidecar:{VERSION}"
        own, other = f"{sidecar}-{SCRIPT['PROCESSOR']}", f"{sidecar}-riscv64"
        crane("mutate", own, "--set-platform=linux/riscv64", f"--tag={other}")
        crane("index", "append", sidecar, f"--manifest={other}", f"--tag={sidecar}")
        assert publish("images") == 0
        assert len(json.loads(crane("manifest", sidecar))["manifests"]) == 2

        crane("copy", f"{host}/to/operator:{VERSION}", sidecar)
        before = crane("digest", sidecar)
        assert publish("images") == 1
        assert crane("digest", sidecar) == before
