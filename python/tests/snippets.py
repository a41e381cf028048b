"""The Python code of the documentation, which the tests run.

`snippets.py FOLDER` writes it into a folder, where `make check` lets mypy and pyright check the types.
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"

PORTING = "from-fiber-or-sdk.md"
# The section with the table for each other library, and that library's column.
TABLES = {
    "fiber": ("From Fiber", 2),
    "bittensor-10": ("From the Bittensor SDK", 2),
    "bittensor-11": ("From the Bittensor SDK", 3),
}
OTHER, MYCELIUM = "other", "mycelium"


def blocks(text: str) -> list[str]:
    """Return the blocks of Python code in a page."""
    return re.findall(r"```python\n(.*?)```", text, re.DOTALL)


def section(page: str, heading: str) -> str:
    """Return a section of a page in `docs`."""
    return (DOCS / page).read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def statements(library: str, side: str) -> list[str]:
    """Return the statements of a library in its table, or those of Mycelium beside them."""
    heading, column = TABLES[library]
    table = section(PORTING, heading).partition("\n| Task |")[2].partition("\n\n")[0]
    rows = [line.split("|") for line in table.splitlines()[2:]]
    return [code for row in rows for code in re.findall("`(.+?)`", row[column if side == OTHER else -2])]


README = (ROOT / "README.md").read_text()
START = (ROOT / "python/README.md").read_text()
SCORES = section("python.md", "Scores")
CHAIN_DATA = section("python.md", "Results of a query") + section("python.md", "Commitments")
INSIDE = section("python.md", "In the pod of a Validator or Miner")
# The rest of the guide is for programs with a wallet.
OUTSIDE = (DOCS / "python.md").read_text().replace(SCORES, "").replace(INSIDE, "")
for heading in ("Results of a query", "Commitments"):
    OUTSIDE = OUTSIDE.replace(section("python.md", heading), "")
REQUESTS = (DOCS / "requests.md").read_text()
STORE = section("store.md", "From Python")
WORK_VALIDATOR, WORK_MINER, CLAIM, FIRST_CLAIM = blocks((DOCS / "work.md").read_text())
ELECTION = (DOCS / "leader-election.md").read_text()
LEAD, LOCK = blocks(ELECTION)
DEVCHAIN = (ROOT / "e2e/devchain/README.md").read_text()


def main() -> None:
    """Write a module for each page."""
    pages = {"readme": README, "outside": OUTSIDE, "inside": INSIDE, "start": START, "requests": REQUESTS}
    pages |= {"scores": SCORES, "store": STORE, "devchain": DEVCHAIN}
    code = {name: blocks(text) for name, text in pages.items()}
    code |= {"claim": [CLAIM], "first_claim": [FIRST_CLAIM], "lead": [LEAD], "lock": [LOCK]}
    # The SDK is not installed where the types are checked.
    code["devchain"] = [block for block in code["devchain"] if "bittensor" not in block]
    for library in TABLES:
        code["from_" + library.replace("-", "_")] = statements(library, MYCELIUM)
    code["fiber"] = [line.replace("fiber", "mycelium") for line in statements("fiber", OTHER)]
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True, exist_ok=True)
    for name, parts in code.items():
        (folder / f"snippets_{name}.py").write_text("\n".join(parts))


if __name__ == "__main__":
    main()
