"""The two jobs of a release that write to a registry: the step `publish` of `.ci/test`.

The programs are those of the tests, because `make release` would compile optimised ones.
"""

import json
import os
import runpy
import subprocess
from pathlib import Path

from commands import ROOT

CRANE = os.environ["CRANE"]
CLUSTER = Path(os.environ["MYCELIUM_SIDECAR"]).with_name("mycelium-cluster")
SCRIPT = runpy.run_path(str(ROOT / ".ci/publish"))
VERSION = SCRIPT["checked_version"](needs_tag=False)
IMAGES = {"devchain", "example", "operator", "sidecar"}


def crane(*arguments):
    return subprocess.check_output([CRANE, *arguments], text=True).strip()


def test_charts_follow_the_images_and_tags_never_change(tmp_path):
    (tmp_path / "make").write_text(f'#!/bin/sh\nexec {CLUSTER} release --registry "${{3#*=}}" --tag "${{4#*=}}"\n')
    (tmp_path / "make").chmod(0o755)
    with SCRIPT["temporary_registry"]() as host:
        variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "REGISTRY": f"{host}/to", "GIT_TAG": f"v{VERSION}"}
        variables |= {"REGISTRY_USER": "user", "REGISTRY_TOKEN": "token"}

        def publish(*arguments):
            command = [ROOT / ".ci/publish", *arguments]
            return subprocess.run(command, cwd=ROOT, env=os.environ | variables, check=False).returncode

        def published():
            return {name.removeprefix("to/") for name in crane("catalog", host).split()}

        assert publish("images") == 0
        assert published() == IMAGES

        # One machine has one processor, so a copy stands for the image of another one.
        sidecar = f"{host}/to/sidecar:{VERSION}"
        own, other = f"{sidecar}-{SCRIPT['PROCESSOR']}", f"{sidecar}-riscv64"
        crane("mutate", own, "--set-platform=linux/riscv64", f"--tag={other}")
        crane("index", "append", sidecar, f"--manifest={other}", f"--tag={sidecar}")
        assert publish("charts") == 0
        assert published() == IMAGES | {"mycelium", "mycelium-crds"}
        assert publish("images") == 0
        assert len(json.loads(crane("manifest", sidecar))["manifests"]) == 2

        crane("copy", f"{host}/to/operator:{VERSION}", sidecar)
        before = crane("digest", sidecar)
        assert publish("images") == 1
        assert crane("digest", sidecar) == before
