"""Reads what the reference pages are generated from: schemas, source code and the help texts of the programs."""

import functools
import itertools
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import griffe
import yaml  # type: ignore[import-untyped]

ROOT = Path(__file__).parents[2]

Json = dict[str, Any]


def schemas(
    schema: object, document: Json, path: str = "", parents: tuple[str, ...] = ()
) -> Iterator[tuple[str, Json]]:
    """Yields a JSON schema and all schemas in it, each with the path of the field that it describes.

    Names of schemas are not public, so references into `document` are followed.
    """
    if not isinstance(schema, dict):
        return
    yield path, schema
    if (reference := schema.get("$ref")) and reference not in parents:
        target = document
        for part in reference.split("/")[1:]:
            target = target[part]
        yield from schemas(target, document, path, (*parents, reference))
    for name, field in schema.get("properties", {}).items():
        yield from schemas(field, document, f"{path}.{name}", parents)
    yield from schemas(schema.get("items"), document, f"{path}[]", parents)
    yield from schemas(schema.get("additionalProperties"), document, f"{path}.*", parents)
    for variant in (*schema.get("oneOf", []), *schema.get("anyOf", []), *schema.get("allOf", [])):
        yield from schemas(variant, document, path, parents)


def definitions() -> Iterator[Json]:
    """Yields the spec of each CustomResourceDefinition."""
    for file in (ROOT / "charts/mycelium-crds/templates").glob("*.yaml"):
        yield yaml.load(file.read_text(), yaml.CSafeLoader)["spec"]


def rust_source(directory: Path) -> str:
    """Returns the Rust code of a directory, without its tests."""
    files = [
        file for file in directory.rglob("*.rs") if "tests" not in file.relative_to(directory).with_suffix("").parts
    ]
    return "\n".join(file.read_text().partition("#[cfg(test)]\nmod tests {")[0] for file in files)


def comment_above(lines: list[str], index: int) -> str:
    """Returns the text of the `#` comment that ends right above a line."""
    comment = itertools.takewhile(lambda line: line.lstrip().startswith("#"), reversed(lines[:index]))
    return " ".join(line.strip(" #") for line in reversed(list(comment)))


@functools.cache
def python_package() -> griffe.Object | griffe.Alias:
    """Reads the package `mycelium` without importing it."""
    return griffe.load(
        "mycelium", search_paths=[ROOT / "python/python"], allow_inspection=False, try_relative_path=False
    )


def devchain_package() -> griffe.Object | griffe.Alias:
    """Reads the package `mycelium_devchain` without importing it."""
    paths = [ROOT / "e2e/devchain/python"]
    return griffe.load("mycelium_devchain", search_paths=paths, allow_inspection=False, try_relative_path=False)


def output(*words: str) -> str:
    """Returns all that a program prints. It gets no variables, because `--help` shows their values."""
    done = subprocess.run(words, env={}, capture_output=True, text=True, check=False, timeout=60)
    return done.stdout + done.stderr


def subcommands(text: str) -> list[str]:
    """Returns the subcommands in a help text, under `Commands:` or under group headings such as `Setup Commands:`."""
    listed = "".join(re.findall(r"^(?:\w+ )*Commands:\n((?: .*\n)+)", text, re.MULTILINE))
    return re.findall(r"^  (?!help\b)([\w-]+)", listed, re.MULTILINE)
