"""Writes the pages in `docs/reference` from the source tree and the help texts of the programs.

The programs are those in MYCELIUM_PLUGIN, MYCELIUM_SIDECAR and MYCELIUM_OPERATOR.
"""

import json
import os
import re
from collections.abc import Iterable, Iterator

import yaml  # type: ignore[import-untyped]

import python_reference
import sources
from sources import ROOT, Json

DIRECTORY = ROOT / "docs/reference"
HEAD = "<!-- `make generate` writes this page. Edit its source. -->"
# Reasons without a constant in conditions.rs are described on the page itself, below this line.
WRITTEN = "<!-- `make generate` keeps the rest of this page. Edit it here. -->"
# Kubernetes documents the fields of its own types.
KUBERNETES = re.compile(r"\.(template|env\[\]|resources|imagePullSecrets\[\]|conditions\[\])\.")


def cell(text: str) -> str:
    """Returns a text as the content of a table cell. Paragraphs and list items start new lines."""
    parts = re.split("(`[^`]*`)", text.strip())
    text = "".join(part if part.startswith("`") else part.replace("<", "&lt;") for part in parts)
    lines = re.split(r"\n\s*\n|\n *(?=- )", text.replace("|", r"\|"))
    return "<br>".join(" ".join(line.split()) for line in lines)


def table(head: list[str], rows: Iterable[list[str]]) -> str:
    """Returns a Markdown table."""
    return "\n".join(f"| {' | '.join(map(cell, row))} |" for row in [head, ["---"] * len(head), *rows])


def fields(schema: Json) -> dict[str, Json]:
    """Returns the schema of each field. A list has that of its items in `items`."""
    found: dict[str, Json] = {}
    for path, part in sources.schemas(schema, schema):
        merged = found.setdefault(path, {"types": []})
        if part.get("type") not in (None, *merged["types"]):
            merged["types"].append(part["type"])
        found[path] = part | merged
    for path, field in found.items():
        parent, _, name = path.rpartition(".")
        field["is_required"] = name in found[parent].get("required", [])
        field["items"] = found.get(f"{path}[]")
    return {path[1:]: field for path, field in found.items() if path and not path.endswith(("[]", "*"))}


def kind_of(field: Json) -> str:
    """Describes the type of a field with its bounds."""
    if field["items"]:
        limit = f"up to {field['maxItems']} of " if "maxItems" in field else ""
        return f"list of {limit}{kind_of(field['items'])}"
    if "enum" in field:
        return " or ".join(f"`{value}`" for value in field["enum"] if value is not None)
    kind = " or ".join(field["types"]) or "integer or string"
    if "minimum" in field and "maximum" in field:
        return f"{kind}, {field['minimum']:.16g} to {field['maximum']:.16g}"
    return kind


def resource_tables(kinds: dict[str, Json]) -> Iterator[str]:
    """Yields the tables of the spec and the status. Kinds share the row of a field that is equal in all of them."""
    rows: dict[str, dict[str, list[str]]] = {}
    for kind, schema in kinds.items():
        for path, field in fields(schema).items():
            text = field.get("description", "")
            if isinstance(default := field.get("default"), str | int) and "Default" not in text:
                text += f" Default: `{json.dumps(default)}`."
            required = ", required" if field["is_required"] and path.startswith("spec.") else ""
            if not KUBERNETES.search(path):
                rows.setdefault(path, {})[kind] = [kind_of(field) + required, text]

    def row(path: str) -> list[str]:
        variants = rows[path]
        kind, text = next(iter(variants.values()))
        if len(variants) < len(kinds) or any(other != text for _, other in variants.values()):
            text = "\n\n".join(f"**{name}:** {own}" for name, (_, own) in variants.items())
        return [f"`{path.partition('.')[2]}`", kind, text]

    for part in ("spec", "status"):
        if paths := [path for path in rows if path.startswith(f"{part}.")]:
            yield f"### `{part}` of a {' or '.join(kinds)}"
            yield table(["Field", "Type", "Description"], map(row, paths))


def resources() -> Iterator[str]:
    """Yields the page of the custom resources."""
    specs = {spec["names"]["kind"]: spec for spec in sources.definitions()}
    schemas = {kind: spec["versions"][-1]["schema"]["openAPIV3Schema"] for kind, spec in specs.items()}
    nodes = ["Validator", "Miner"]
    yield "# Resources"
    yield (
        "This page lists the fields of Mycelium's custom resources. You can also look up a field in your cluster,\n"
        "for example with `kubectl explain validator.spec.wallet`. Use that command for the fields of embedded\n"
        "Kubernetes types, such as the pod template, which are omitted here."
    )
    for group in [nodes, *([kind] for kind in sorted(specs, reverse=True) if kind not in nodes)]:
        yield f"## {' and '.join(group)}"
        for kind in group:
            spec = specs[kind]
            facts = f"API version: `{spec['group']}/{spec['versions'][-1]['name']}`. Scope: {spec['scope']}."
            yield f"{schemas[kind]['description']}\n{facts} Short name: `{spec['names']['shortNames'][0]}`."
        yield from resource_tables({kind: schemas[kind] for kind in group})


def values() -> Iterator[str]:
    """Yields the page of the chart. The comments in `values.yaml` are the descriptions."""
    text = (ROOT / "charts/mycelium/values.yaml").read_text()
    known: dict[str, tuple[str, str]] = {}

    def read(mapping: yaml.MappingNode, defaults: Json, prefix: str) -> None:
        for key, node in mapping.value:
            default, comment = defaults[key.value], sources.comment_above(text.splitlines(), key.start_mark.line)
            known[prefix + key.value] = (f"`{json.dumps(default)}`", comment)
            if isinstance(default, dict):
                read(node, default, f"{prefix}{key.value}.")

    read(yaml.compose(text), yaml.safe_load(text), "")
    rows = []
    for path, field in fields(json.loads((ROOT / "charts/mycelium/values.schema.json").read_text())).items():
        default, comment = known.get(path, ("", ""))
        description = re.sub(r"docs/([\w/-]+\.md)", r"[\1](../\1)", comment or field.get("description", ""))
        if "properties" in field and description:
            rows.append([f"**`{path}`**", "", "", description])
        elif "properties" not in field and (default or description):
            rows.append([f"`{path}`", kind_of(field), default, description])
    yield "# Chart values"
    yield (
        "These values configure the `mycelium` Helm chart. Pass them to `kubectl mycelium install` or to Helm\n"
        "with `--set` or `--values`. Unknown values are rejected."
    )
    yield table(["Value", "Type", "Default", "Description"], rows)


def command(program: str, title: str, words: tuple[str, ...] = (), inherited: Iterable[str] = ()) -> Iterator[str]:
    """Yields a command and its subcommands. These leave out the options that their parent has described."""
    text = sources.output(program, *words, "--help")
    described = set(inherited)
    yield f"{'###' if words else '##'} {' '.join((title, *words))}"
    for block in re.split(r"\n\n(?=\S)", text.strip()):
        heading, _, body = block.partition("\n")
        if re.match(r" {2,6}[-<\[]", body) and heading.endswith(":"):
            rows = []
            for entry in re.split(r"\n(?= {2,6}[-<\[])", body):
                name, *rest = re.split(r"\s{2,}", entry.strip(), maxsplit=1)
                meaning = re.sub(r"\[(env|default): (.*?)=?\](?=\s|$)", r"[\1: `\2`]", "".join(rest))
                key = f"{name} {cell(meaning)}"
                if name not in ("-h, --help", "-V, --version") and key not in described:
                    described.add(key)
                    rows.append([f"`{name}`", meaning])
            yield table([heading.rstrip(":"), "Description"], rows) if rows else ""
        elif heading.endswith(" Commands:"):
            anchor = "-".join((*title.split(), *words))
            entries = (line.split(maxsplit=1) for line in body.splitlines())
            rows = [[f"[`{name}`](#{anchor}-{name})", about] for name, about in entries]
            yield table([heading.rstrip(":").capitalize(), "Description"], rows)
        elif heading.startswith("Usage:") or (body.startswith(" ") and heading != "Commands:"):
            yield f"```text\n{block}\n```"
        elif heading != "Commands:":
            yield cell(block)
    for subcommand in sources.subcommands(text):
        yield from command(program, title, (*words, subcommand), described)


def commands() -> Iterator[str]:
    """Yields the page of the programs."""
    yield "# Commands"
    yield (
        "This page contains the `--help` text of the [kubectl plugin](#kubectl-mycelium),\n"
        "the [sidecar](#mycelium-sidecar) and the [operator](#mycelium-operator).\n"
        "Options that a subcommand shares with its parent command are listed only under the parent."
    )
    yield from command(os.environ["MYCELIUM_PLUGIN"], "kubectl mycelium")
    yield from command(os.environ["MYCELIUM_SIDECAR"], "mycelium-sidecar")
    yield from command(os.environ["MYCELIUM_OPERATOR"], "mycelium-operator")


def conditions() -> Iterator[str]:
    """Yields the page of the conditions."""

    def constants(source: str) -> Iterator[list[str]]:
        for comment, name in re.findall(r'((?: *///.*\n)+) *pub const \w+: &str = "(\w+)"', source):
            yield [f"`{name}`", comment.replace("///", "")]

    types, _, reasons = (ROOT / "crds/src/v1alpha1/conditions.rs").read_text().partition("pub mod reason")
    yield "# Conditions and reasons"
    yield (
        "Validators, Miners and Networks report their state as conditions, which `kubectl describe` shows.\n"
        "Each condition includes a reason from this page. If something is wrong, the condition's message\n"
        "explains the cause and how to fix it."
    )
    yield from ("## Conditions", table(["Type", "Meaning when `True`"], constants(types)))
    yield from ("## Operator reasons", table(["Reason", "Meaning"], sorted(constants(reasons))))
    yield WRITTEN + (DIRECTORY / "conditions.md").read_text().partition(WRITTEN)[2].rstrip()


PAGES = {page.__name__: page for page in (resources, values, commands, conditions)} | {"python": python_reference.page}


def text_of(name: str) -> str:
    """Returns the text that a page should have."""
    return "\n\n".join(filter(None, [HEAD, *PAGES[name]()])) + "\n"


if __name__ == "__main__":
    for name in PAGES:
        (DIRECTORY / f"{name}.md").write_text(text_of(name))
