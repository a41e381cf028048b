"""The pages in `docs/reference` describe the present code."""

import os
import re
from collections.abc import Iterator

import pytest

import reference
import sources


@pytest.mark.parametrize("name", reference.PAGES)
def test_page_is_current(name: str) -> None:
    is_current = (reference.DIRECTORY / f"{name}.md").read_text() == reference.text_of(name)
    assert is_current, "run `make generate`"


def long_flags(program: str, *words: str) -> Iterator[str]:
    """Yields the flags in the help texts of a command and its subcommands, apart from `--help`."""
    text = sources.output(program, *words, "--help")
    yield from re.findall(r"^ {2,6}(?:-\w, )?(--(?!help\b)[\w-]+)", text, re.MULTILINE)
    for subcommand in sources.subcommands(text):
        yield from long_flags(program, *words, subcommand)


def test_each_flag_is_described() -> None:
    page = reference.text_of("commands")
    programs = [os.environ[name] for name in ("MYCELIUM_PLUGIN", "MYCELIUM_SIDECAR", "MYCELIUM_OPERATOR")]
    flags = {flag for program in programs for flag in long_flags(program)}
    assert {flag for flag in flags if not re.search(rf"\| `(-\w, )?{flag}[ `\[]", page)} == {"--version"}


def test_help_shows_no_value_of_a_variable(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MYCELIUM_SOCKET", "/private.sock")
    assert "private.sock" not in reference.text_of("commands")


def test_each_reason_is_described_and_exists() -> None:
    directories = ("sidecar/src", "sidecar/signer/src", "sidecar/metagraph/src", "sidecar/util/src")
    sidecar = "\n".join(sources.rust_source(sources.ROOT / directory) for directory in directories)
    operator = sources.rust_source(sources.ROOT / "operator/src")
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
