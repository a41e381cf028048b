"""Adds the project's public names to `names.txt`. It never removes a line.

Flags come from the programs in the variables of `PROGRAMS`, and all other names from the
source tree. With the path of another tree as its argument, the script adds that tree's names, without flags.
"""

import functools
import itertools
import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import griffe
import yaml  # type: ignore[import-untyped]

LIST = Path(__file__).with_name("names.txt")
ROOT = Path(__file__).parents[2]

# For each program: the variable that has its path, and its source.
PROGRAMS = {
    "kubectl-mycelium": ("MYCELIUM_PLUGIN", "operator/plugin/src"),
    "mycelium-sidecar": ("MYCELIUM_SIDECAR", "sidecar/src"),
    "mycelium-operator": ("MYCELIUM_OPERATOR", "operator/src"),
    "mycelium-devchain": ("MYCELIUM_DEVCHAIN", "e2e/devchain/src"),
}
PACKAGES = {"mycelium": "python/python", "mycelium_devchain": "e2e/devchain/python"}
HOOK = "sidecar/hook/src"

VARIABLE = "[A-Z][A-Z0-9_]{2,}"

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


def fields(schema: object, document: Json, path: str = "") -> Iterator[str]:
    """Yields the path of each field of a JSON schema, and `path=value` for each value of an enum."""
    for parent, part in schemas(schema, document, path):
        yield from (f"{parent}={value}" for value in part.get("enum", []) if value not in (None, ""))
        yield from (f"{parent}.{name}" for name in part.get("properties", {}))


def definitions(root: Path) -> Iterator[Json]:
    """Yields the spec of each CustomResourceDefinition."""
    for file in (root / "charts/mycelium-crds/templates").glob("*.yaml"):
        yield yaml.load(file.read_text(), yaml.CSafeLoader)["spec"]


def resources(root: Path) -> Iterator[str]:
    """Yields the names and fields of the custom resources."""
    for spec in definitions(root):
        names = spec["names"]
        for version in spec["versions"]:
            kind = f"resource {version['name']} {names['kind']}"
            yield from (f"{kind} {name}" for name in (names["plural"], *names.get("shortNames", [])))
            yield from (f"{kind} {field}" for field in fields(version["schema"]["openAPIV3Schema"], {}))


def chart_values(root: Path) -> Iterator[str]:
    """Yields the values that the chart accepts."""
    schema = json.loads((root / "charts/mycelium/values.schema.json").read_text())
    yield from (f"chart {field}" for field in fields(schema, schema))


def api(root: Path) -> Iterator[str]:
    """Yields the routes of the sidecar, with their parameters and the fields of their bodies."""
    document = json.loads((root / "sidecar/openapi.json").read_text())
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            route = f"api {method.upper()} {re.sub('{[^}]*}', '{}', path)}"
            yield route
            for parameter in operation.get("parameters", []):
                if parameter["in"] != "path":
                    name = f"{route} {parameter['in']} {parameter['name']}"
                    yield name
                    yield from fields(parameter.get("schema"), document, name)
            bodies = [(f"{route} request", operation.get("requestBody", {}))]
            for status, body in operation["responses"].items():
                # All routes share the fields of errors.
                bodies.append((f"{route} response" if status.startswith("2") else "api error", body))
            for prefix, body in bodies:
                for content in body.get("content", {}).values():
                    yield from (f"{prefix} {field}" for field in fields(content.get("schema"), document))


def metrics(root: Path) -> Iterator[str]:
    """Yields the metrics with their types."""
    for file in (root / "docs/metrics").glob("*.txt"):
        yield from (f"metric {metric}" for metric in re.findall("^# TYPE (.*)", file.read_text(), re.MULTILINE))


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


def variables(root: Path) -> Iterator[str]:
    """Yields the variables that the programs and the Python code read, and those that pods get."""
    for program, (_, source) in PROGRAMS.items():
        read = re.findall(f'env = "({VARIABLE})"', rust_source(root / source))
        yield from (f"variable {program} {name}" for name in read)
    # The other upper-case strings in the builders of pods are words such as `TCP`.
    given = re.findall('"([A-Z][A-Z0-9]*_[A-Z0-9_]+|NETUID)"', rust_source(root / "operator/src/resources"))
    yield from (f"variable pod {name}" for name in given)
    for file in (file for source in (*PACKAGES.values(), HOOK) for file in (root / source).rglob("*.py")):
        uses = r"getenv\(|environ\.get\(|environ\[|VARIABLE(?:: \w+)? ="
        read = re.findall(rf'(?:{uses})\s*"({VARIABLE})"', file.read_text())
        yield from (f"variable python {name}" for name in read)


def members(parent: griffe.Object | griffe.Alias, path: str, *, with_imports: bool) -> Iterator[str]:
    """Yields the public members of a module or class, and the parameters of its functions."""
    for name, member in parent.all_members.items():
        is_special = parent.is_class and name.endswith("__") and name != "__getattr__" and member.is_function
        if name.startswith("_") and not is_special:
            continue
        if isinstance(member, griffe.Alias) and parent.is_module:
            is_own = member.target_path.partition(".")[0] == path.partition(".")[0]
            if not (member.is_exported or (with_imports and is_own)):
                continue
            if not is_own or member.is_module:
                yield f"python {path}.{name}"
                continue
        yield f"python {path}.{name}"
        target = member.final_target if isinstance(member, griffe.Alias) else member
        if isinstance(target, griffe.Function):
            yield from (f"python {path}.{name}({parameter})" for parameter in parameters(target))
        elif target.is_module or target.is_class:
            yield from members(target, f"{path}.{name}", with_imports=with_imports)


def parameters(function: griffe.Function) -> Iterator[str]:
    """Yields each way to pass an argument: `0: name` by position, and `name=` by keyword."""
    kind = griffe.ParameterKind
    own = [parameter for parameter in function.parameters if parameter.name not in ("self", "cls")]
    for position, parameter in enumerate(own):
        if parameter.kind is kind.positional_only:
            yield str(position)
        if parameter.kind is kind.positional_or_keyword:
            yield f"{position}: {parameter.name}"
        if parameter.kind in (kind.positional_or_keyword, kind.keyword_only):
            yield f"{parameter.name}="
        if parameter.kind in (kind.var_positional, kind.var_keyword):
            yield "*" if parameter.kind is kind.var_positional else "**"


@functools.cache
def package_at(directory: Path, name: str) -> griffe.Object | griffe.Alias:
    """Reads a package without importing it."""
    return griffe.load(name, search_paths=[directory], allow_inspection=False, try_relative_path=False)


def python(root: Path, *, with_imports: bool = False) -> Iterator[str]:
    """Yields the names of the Python packages. A name that has moved still exists if its old module imports it."""
    for package, source in PACKAGES.items():
        if (root / source / package).is_dir():
            yield from members(package_at(root / source, package), package, with_imports=with_imports)


def output(*words: str) -> str:
    """Returns all that a program prints. It gets no variables, because `--help` shows their values."""
    done = subprocess.run(words, env={}, capture_output=True, text=True, check=False, timeout=60)
    return done.stdout + done.stderr


def aliases(attribute: str) -> set[str]:
    """Returns the aliases in an attribute of clap."""
    values = re.findall(r'alias(?:es)? = ("[^"]*"|\[[^]]*\])', attribute)
    return set(re.findall('"([^"]+)"', " ".join(values)))


def hidden_flags(source: str) -> set[str]:
    """Returns the flags that `--help` does not show."""
    found: set[str] = set()
    for attribute, field in re.findall(r"#\[arg\((.*?)\)\]\s*(?:pub\S* )?(\w+):", source, re.DOTALL):
        found |= aliases(attribute)
        if "hide = true" in attribute:
            found.update(re.findall('long = "([^"]+)"', attribute) or [field.replace("_", "-")])
    return {f"--{flag}" for flag in found}


def hidden_commands(source: str) -> set[str]:
    """Returns the subcommands and their aliases that `--help` does not show."""
    found: set[str] = set()
    for attributes, variant in re.findall(r"((?:^    #\[command\((?s:.*?)\)\]\n)+)    (\S*)", source, re.MULTILINE):
        found |= aliases(attributes)
        if "hide = true" in attributes:
            words = re.findall("[A-Z][a-z0-9]*", variant.partition("(")[0])
            found.update(re.findall(r'\bname = "([^"]+)"', attributes) or ["-".join(words).lower()])
    return found


def subcommands(text: str) -> list[str]:
    """Returns the subcommands in a help text, under `Commands:` or under group headings such as `Setup Commands:`."""
    listed = "".join(re.findall(r"^(?:\w+ )*Commands:\n((?: .*\n)+)", text, re.MULTILINE))
    return re.findall(r"^  (?!help\b)([\w-]+)", listed, re.MULTILINE)


def command(program: str, path: str, words: tuple[str, ...], hidden: set[str]) -> Iterator[str]:
    """Yields a command with its flags and subcommands, including those in `hidden` that it accepts."""
    name = " ".join(("command", program, *words))
    yield name
    text = output(path, *words, "--help")
    for short, long in re.findall(r"^ {2,6}(?:(-\w), )?(--[\w-]+)", text, re.MULTILINE):
        yield from (f"{name} {flag}" for flag in (short, long) if flag and long != "--help")
    flags = {word for word in hidden if word.startswith("--")}
    for flag in flags:
        # With `--help`, the command does not run.
        if f"unexpected argument '{flag}'" not in output(path, *words, flag, "--help"):
            yield f"{name} {flag}"
    found = set(subcommands(text))
    if found:
        found |= {word for word in hidden - flags if not output(path, "help", *words, word).startswith("error:")}
    for subcommand in found:
        yield from command(program, path, (*words, subcommand), hidden)


def commands() -> Iterator[str]:
    """Yields the commands and flags of all programs."""
    for program, (variable, source) in PROGRAMS.items():
        code = rust_source(ROOT / source)
        yield from command(program, os.environ[variable], (), hidden_flags(code) | hidden_commands(code))


def of_tree(root: Path) -> set[str]:
    """Returns the names in the files of a source tree."""
    return {*resources(root), *chart_values(root), *api(root), *metrics(root), *variables(root), *python(root)}


def listed() -> set[str]:
    """Returns the names in the list."""
    return set(LIST.read_text().splitlines())


def missing(root: Path, expected: set[str], existing: set[str]) -> list[str]:
    """Returns the expected names that neither exist nor are imported by a Python module of the tree."""
    return sorted(expected - existing - set(python(root, with_imports=True)))


def add(names: set[str]) -> None:
    """Adds names to the list."""
    LIST.write_text("".join(f"{name}\n" for name in sorted(listed() | names)))


if __name__ == "__main__":
    add(of_tree(Path(sys.argv[1])) if sys.argv[1:] else of_tree(ROOT) | set(commands()))
