"""The reference of the Python package: the public classes and functions of its modules, with their docstrings.

griffe reads the source, so the package does not have to be built.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any

import sources

# An object of griffe, or an alias that forwards all attributes to one.
Item = Any

OWN = ["weights", "scores", "metagraph", "subnets", "connection", "wallet", "keypair", "stake", "commitments"]
OWN += ["", "auth", "aio", "sidecar", "models", "store", "locks", "work", "downloads", "errors"]
FIBER = ["chain", "chain.interface", "chain.weights", "chain.metagraph", "chain.fetch_nodes", "chain.post_ip_to_chain"]
FIBER += ["chain.signatures", "chain.chain_utils", "chain.models", "validator.client", "validator.handshake"]
FIBER += ["encrypted", "encrypted.validator.client", "encrypted.validator.handshake"]
FIBER += ["encrypted.miner.server", "encrypted.miner.dependencies", "encrypted.miner.security.encryption"]
# Docstrings contain lists of these kinds.
LISTS = {"parameters", "attributes", "raises"}


def documentation(item: Item) -> str:
    """Text of a docstring, with lists for arguments and errors."""
    parts = []
    for section in item.docstring.parse("google") if item.docstring else ():
        if section.kind.value in LISTS:
            entries = [(getattr(one, "name", None) or one.annotation, one.description) for one in section.value]
            parts.append("\n".join(f"- `{name}`: {' '.join(text.split())}" for name, text in entries))
        elif section.kind.value == "text":
            parts.append(section.value)
    return "\n\n".join(parts)


def public(members: Mapping[str, Item]) -> list[Item]:
    """Members with a place in the documentation."""
    return [member for name, member in members.items() if not name.startswith("_")]


def signature(function: Item, name: str, module: Item) -> str:
    """Signature without `self`, and with the values of private constants. A long one has a line for each parameter."""
    text = re.sub(r"\((self|cls)(, )?", "(", str(function.signature(name=name, return_type=True)), count=1)
    text = re.sub(r"= (_[A-Z_]+)\b", lambda match: f"= {module[match[1]].value}", text)
    if len(text) > 100:
        opened, rest = text.split("(", 1)
        parameters, returned = rest.rsplit(")", 1) if " -> " not in rest else rest.rsplit(") -> ", 1)
        parameters = re.sub(r", (?=\*?\*?\w+: |\*, )", ",\n    ", parameters)
        text = f"{opened}(\n    {parameters},\n) -> {returned}"
    return f"```python\n{text}\n```"


def class_entry(item: Item) -> Iterator[str]:
    """A class with its fields and methods."""
    yield documentation(item)
    start = item.members.get("__init__")
    if start is not None and "dataclass" not in item.labels:
        yield signature(start, item.name, item.module)
        yield documentation(start)
    fields = []
    for member in public(item.members):
        if member.is_attribute:
            kind = f": {member.annotation}" if member.annotation else ""
            if not kind and "class-attribute" in member.labels:
                kind = f" = {member.value}"
            # The models of the sidecar's API describe their fields in comments.
            text = documentation(member) or sources.comment_above(
                item.lines_collection[item.filepath], member.lineno - 1
            )
            fields.append(f"- `{member.name}{kind}`" + (f": {text}" if text else ""))
    yield "\n".join(fields)
    # Fiber's variant of a class shows only what differs.
    is_variant = any(base.name == item.name for base in item.resolved_bases)
    for member in public(item.members if is_variant else item.members | item.inherited_members):
        if member.is_function and member.docstring:
            yield signature(member, f"{item.name}.{member.name}", item.module)
            yield documentation(member)


def module_entry(module: Item, shown: dict[str, str]) -> Iterator[str]:
    """A module with its classes and functions. `shown` has the module that describes each earlier item."""
    parts, links = [], []
    own = [item for item in public(module.members) if not item.is_alias]
    for item in [module[export] for export in module.exports] if module.exports else own:
        home = shown.setdefault(item.canonical_path, module.path)
        if home != module.path and (item.is_class or item.is_function):
            links.append(f"[`{item.name}`](#{home.replace('.', '')})")
        elif item.is_class:
            parts += [f"### {item.name}", *class_entry(item)]
        elif item.is_function:
            parts += [f"### {item.name}", signature(item, item.name, item.module), documentation(item)]
    also = f"Also in this module: {', '.join(links)}." if links else ""
    yield from (f"## {module.path}", documentation(module), also, *parts)


def page() -> Iterator[str]:
    """Yields the paragraphs of the page."""
    package = sources.python_package()
    shown: dict[str, str] = {}
    yield "# Python reference"
    yield "This page lists the `mycelium` package's public API. Names that begin with `_` are private and may change."
    yield "For new code, use the modules listed before [Fiber's interface](#fibers-interface)."
    for name in OWN:
        yield from module_entry(package[name] if name else package, shown)
    yield "## Test fixtures"
    yield "The package `mycelium_devchain` also has the [`devchain` fixture](../../e2e/devchain/README.md)."
    yield from module_entry(sources.devchain_package()["subnet"], shown)
    yield "## Fiber's interface"
    yield "These modules provide compatibility with code written for Fiber. See the [guide](../from-fiber-or-sdk.md)."
    for name in FIBER:
        yield from module_entry(package[name], shown)
