"""No public name disappears, and the deprecated ones still have their effect."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
import yaml  # type: ignore[import-untyped]

import names
from processes import DEADLINE_S


@pytest.fixture(scope="module")
def current() -> set[str]:
    return names.of_tree(names.ROOT) | set(names.commands())


def test_no_listed_name_has_disappeared(current: set[str]) -> None:
    assert names.missing(names.ROOT, names.listed(), current) == [], "keep these names, as deprecated aliases"


def test_new_names_are_listed(current: set[str]) -> None:
    assert sorted(current - names.listed()) == [], "run `make generate`"


def test_removed_names_are_caught(tmp_path: Path) -> None:
    changes = {
        "charts/mycelium-crds/templates/networks.mycelium.network.yaml": (" verificationTtlSeconds:", " ttl:"),
        "charts/mycelium/values.schema.json": ('"Wan"', '"Far"'),
        "sidecar/openapi.json": ('"/v1/bonds"', '"/v1/other"'),
        "docs/metrics/operator.txt": ("mycelium_network_chain_block ", "other "),
        "e2e/devchain/src/args.rs": ('"DEVCHAIN_LOG"', '"OTHER"'),
        "python/python/mycelium/store.py": ("def lease(self, ttl", "def lease(self, *, ttl"),
    }
    for path, (old, new) in changes.items():
        directory = Path(path).parent
        shutil.copytree(
            names.ROOT / directory,
            tmp_path / directory,
            ignore=shutil.ignore_patterns("tests", "*.so"),
            dirs_exist_ok=True,
        )
        (tmp_path / path).write_text((names.ROOT / path).read_text().replace(old, new))
    removed = {
        "resource v1alpha1 Network .spec.verificationTtlSeconds",
        "chart .network.timing=Wan",
        "api GET /v1/bonds",
        "metric mycelium_network_chain_block gauge",
        "variable mycelium-devchain DEVCHAIN_LOG",
        "python mycelium.store.Store.lease(0: ttl)",
    }
    kept = {"chart .network.timing=Lan", "api GET /v1/weights", "python mycelium.store.Store.lease(ttl=)"}
    assert removed | kept <= names.listed()
    assert names.missing(tmp_path, removed | kept, names.of_tree(tmp_path)) == sorted(removed)


def test_hidden_flag_counts_only_if_the_program_accepts_it() -> None:
    found = set(names.command("chain", os.environ["MYCELIUM_DEVCHAIN"], ("run",), {"--log", "--removed"}))
    assert "command chain run --log" in found
    assert "command chain run --removed" not in found


def test_hidden_commands_and_aliases_are_found(current: set[str]) -> None:
    assert {
        "command kubectl-mycelium import --wait-for-state",
        "command kubectl-mycelium rollback",
        "command mycelium-sidecar idle",
        "command mycelium-sidecar state restore-set --set",
    } <= current
    # These words are commands elsewhere, or are accepted as the name of a validator.
    assert not current & {"command mycelium-sidecar restore-set", "command kubectl-mycelium why rollback"}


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
    words = [os.environ["HELM"], "template", str(names.ROOT / "charts/mycelium"), "--kube-version=1.37.0"]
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
