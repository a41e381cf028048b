"""Deprecated chart values and flags still have their effect."""

import json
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


@pytest.mark.parametrize(
    ("flags", "variables"),
    [
        (["--log=json"], {}),
        ([], {"DEVCHAIN_LOG": "json"}),
        (["--log=text"], {"DEVCHAIN_LOG_FORMAT": "json"}),
    ],
)
def test_devchain_accepts_the_old_name_of_the_log_format(flags: list[str], variables: dict[str, str]) -> None:
    words = [os.environ["MYCELIUM_DEVCHAIN"], "--listen=127.0.0.1:0", "--stop-on-eof", *flags]
    log = subprocess.check_output(
        words, env=os.environ | variables, stdin=subprocess.DEVNULL, stderr=subprocess.STDOUT, timeout=DEADLINE_S
    )
    assert isinstance(json.loads(log.splitlines()[0]), dict)
