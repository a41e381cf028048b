"""The Python code of the documentation, which the tests run.

`snippets.py FOLDER` writes it into a folder, where `make check` lets mypy and pyright check the types.
"""

import re
import sys
from pathlib import Path

ROOT = Path(__file__).parents[2]
DOCS = ROOT / "docs"

# Columns of the tables in `docs/from-*.md`.
OTHER, MYCELIUM = 2, 3


def blocks(text: str) -> list[str]:
    """Return the blocks of Python code in a page."""
    return re.findall(r"```python\n(.*?)```", text, re.DOTALL)


def section(page: str, heading: str) -> str:
    """Return a section of a page in `docs`."""
    return (DOCS / page).read_text().partition(f"\n## {heading}\n")[2].partition("\n## ")[0]


def statements(guide: str, column: int) -> list[str]:
    """Return the statements in a column of the table in a guide."""
    rows = [line.split("|") for line in (DOCS / guide).read_text().splitlines() if line.count("|") == 4]
    return [code for row in rows for code in re.findall("`(.+?)`", row[column])]


README = (ROOT / "README.md").read_text()
# The first part is for programs with a wallet, and the second one for programs in a pod.
OUTSIDE, INSIDE = (ROOT / "python/README.md").read_text().split("\n## In the pod of a Validator or Miner\n")
START = (DOCS / "python.md").read_text()
REQUESTS = (DOCS / "requests.md").read_text()
SCORES = (DOCS / "python-scores.md").read_text()
STORE = section("store.md", "From Python")
# A validator publishes a job, a miner answers, and the validator scores.
PUBLISH, ANSWER, SCORE = blocks(section("store.md", "From job to score"))
DEVCHAIN = (ROOT / "e2e/devchain/README.md").read_text()


def main() -> None:
    """Write a module for each page."""
    pages = {"readme": README, "outside": OUTSIDE, "inside": INSIDE, "start": START, "requests": REQUESTS}
    pages |= {"scores": SCORES, "store": STORE, "devchain": DEVCHAIN}
    code = {name: blocks(text) for name, text in pages.items()}
    code |= {"store_validator": [PUBLISH, SCORE], "store_miner": [ANSWER]}
    # The SDK is not installed where the types are checked.
    code["devchain"] = [block for block in code["devchain"] if "bittensor" not in block]
    for guide in DOCS.glob("from-*.md"):
        code[guide.stem.replace("-", "_")] = statements(guide.name, MYCELIUM)
    code["fiber"] = [line.replace("fiber", "mycelium") for line in statements("from-fiber.md", OTHER)]
    folder = Path(sys.argv[1])
    folder.mkdir(parents=True, exist_ok=True)
    for name, parts in code.items():
        (folder / f"snippets_{name}.py").write_text("\n".join(parts))


if __name__ == "__main__":
    main()
