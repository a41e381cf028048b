"""The chart accepts deprecated values, because Helm releases and backups store them."""

import os
import subprocess

import pytest
import yaml  # type: ignore[import-untyped]

from processes import DEADLINE_S
from sources import ROOT


@pytest.mark.parametrize(
    ("values", "expected"),
    [
        ("network.local=true", True),
        ("network.local=false", False),
        ("network.local=false,network.allowPrivateAddresses=true", True),
        ("sidecar.image.pullPolicy=Always", False),
    ],
)
def test_chart_accepts_old_values(values: str, expected: bool) -> None:
    words = [os.environ["HELM"], "template", str(ROOT / "charts/mycelium"), "--kube-version=1.37.0"]
    words += ["--show-only=templates/network.yaml", f"--set=network.endpoints={{ws://chain}},{values}"]
    words += [f"--set={part}.image.repository=localhost/{part}" for part in ("operator", "sidecar")]
    network = yaml.safe_load(subprocess.check_output(words, timeout=DEADLINE_S))
    assert network["spec"]["allowPrivateAddresses"] is expected
