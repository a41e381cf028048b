"""The pages in `docs/reference` describe the present code."""

import os
import re

import pytest

import names
import reference


@pytest.mark.parametrize("name", reference.PAGES)
def test_page_is_current(name: str) -> None:
    is_current = (reference.DIRECTORY / f"{name}.md").read_text() == reference.text_of(name)
    assert is_current, "run `make generate`"


def test_each_flag_is_described() -> None:
    page = reference.text_of("commands")
    flags = {
        name.split()[-1]
        for program, (variable, _) in names.PROGRAMS.items()
        if program != "mycelium-devchain"
        for name in names.command(program, os.environ[variable], (), hidden=set())
        if " --" in name
    }
    assert {flag for flag in flags if not re.search(rf"\| `(-\w, )?{flag}[ `\[]", page)} == {"--version"}


def test_help_shows_no_value_of_a_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYCELIUM_SOCKET", "/private.sock")
    assert "private.sock" not in reference.text_of("commands")


def test_each_reason_is_described_and_exists() -> None:
    directories = ("sidecar/src", "sidecar/metagraph/src", "sidecar/util/src")
    sidecar = "\n".join(names.rust_source(names.ROOT / directory) for directory in directories)
    operator = names.rust_source(names.ROOT / "operator/src")
    places = re.findall(r"fn reason\(&self\) -> &'static str \{.*?\n    \}", sidecar, re.DOTALL)
    places += re.findall(r"let reason = .*|refuse\(Refused::.*|reason: refusal.*", sidecar + operator)
    places += re.findall(r'const \w+: &str = .*|(?:EventMessage::\w+|Verdict::no)\(\s*"\w+"', operator)
    # `Lease` names a check of `/readyz`, and `StartError` is a reason of the container runtime.
    used = set(re.findall(r'"((?:[A-Z][a-z]+)+)"', "\n".join(places))) - {"Lease", "StartError"}

    generated, _, written = reference.text_of("conditions").partition(reference.WRITTEN)

    def listed(text: str) -> set[str]:
        return set(re.findall(r"`(\w+)`", "".join(re.findall(r"^\|[^|]*", text, re.MULTILINE))))

    assert used - listed(generated + written) == set(), "describe these in docs/reference/conditions.md"
    assert listed(written) - used == set(), "the code no longer has these"
