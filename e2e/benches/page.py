#!/usr/bin/env python3
"""Connects `make bench` to the tables of the manual: `page.py names`, or `page.py write REPORT`.

`page.py check REPORT PREFIX...` fails unless the report has a result for each prefix.

A row whose first cell ends with `<!-- NAME -->` shows the result with that name. Its other cells are Mycelium's
figure and, as far as the table has columns for them, the other side and the limit. A row with several
names has one cell for each, with the figures of both sides. A row whose first cell is `` `NAME` <!-- threshold --> ``
shows only the limit.

A noisy row is marked `<!-- noisy: NAME -->` instead. `page.py noisy-names` lists those, and
`page.py write-noisy REPORT...` writes their median and range over several runs.
"""

import json
import os
import platform
import re
import statistics
import sys
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
BENCHMARKS = ROOT / "docs/benchmarks.md"
PAGES = [BENCHMARKS, ROOT / "e2e/benches/README.md", ROOT / "README.md"]
ROW = re.compile(r"^(?P<label>\|[^|\n]*<!-- (?!threshold )(?P<names>[\w ]+) --> )\|(?P<cells>.*)$", re.MULTILINE)
THRESHOLD_ROW = re.compile(r"^(?P<label>\| `(?P<name>\w+)` <!-- threshold --> )\|.*$", re.MULTILINE)
RUN = re.compile(r"(?<=<!-- run -->\n).*")
NOISY_ROW = re.compile(r"(?P<label><!-- noisy: (?P<name>\w+) --> )(\|[^|\n]*){2}")
NOISY_RUNS = re.compile(r"(?<=<!-- noisy-runs -->\n).*")
FAILED = "**the measurement failed**"
UNITS = {"1/s": "a second", "us": "µs"}


def with_unit(number: str, unit: str) -> str:
    """A number with the unit as a reader writes it."""
    if number == "1" and unit in ("blocks", "epochs", "subnets"):
        unit = unit.removesuffix("s")
    return f"{number} {UNITS.get(unit, unit)}".strip()


def figure(value: float, unit: str) -> str:
    """A whole number, or two significant digits below 10."""
    return with_unit(f"{value:,.0f}" if abs(value) >= 10 else f"{value:.2g}", unit)


def fails_at(result: dict[str, Any]) -> str:
    """The values at which a result fails, and whether this one has."""
    if result["bar"] is None:
        return ""
    side = "above" if result["bar_is_maximum"] else "below"
    limit = f"{round(result['bar'], 2):,g}"
    if result["baseline"] is None:
        text = f"{side} {with_unit(limit, result['unit'])}"
    else:
        text = f"{side} {limit} times as {'much' if result['bar_is_maximum'] else 'fast'}"
    return text if result["pass"] else f"**missed:** {text}"


def cells(result: dict[str, Any] | None) -> list[str]:
    """Mycelium's figure, the other side and the limit."""
    if result is None:
        return [FAILED, "", ""]
    other = ""
    if result["baseline"] is not None:
        other = f"{figure(result['baseline'], result['unit'])} ({result['baseline_name']})"
    ours = figure(result["ours"], result["unit"])
    if result.get("ratio_range"):
        lowest, highest = (figure(ratio, "") for ratio in result["ratio_range"])
        relation = "much" if result["bar_is_maximum"] else "fast"
        ours += f", or {figure(result['ratio'], 'times')} as {relation} ({lowest} to {highest})"
    return [ours, other, fails_at(result)]


def pair(result: dict[str, Any] | None) -> str:
    """Mycelium's figure, and that of the other side in brackets."""
    if result is None:
        return cells(result)[0]
    text = f"{figure(result['ours'], '')} ({figure(result['baseline'], '')})"
    return text if result["pass"] else f"**missed:** {text}"


def machine() -> str:
    """Date and hardware of this run."""
    models = re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text()) or [platform.machine()]
    gibibytes = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    system = platform.freedesktop_os_release()["PRETTY_NAME"]
    today = datetime.now(timezone.utc).date()
    return f"Measured on {today}, with {os.cpu_count()} cores ({models[0]}), {gibibytes:.0f} GiB and {system}."


def filled(page: str, results: dict[str, dict[str, Any]]) -> str:
    """The page with the figures of one run, and none of an earlier one."""

    def row(found: re.Match[str]) -> str:
        own = [results.get(name) for name in found["names"].split()]
        shown = cells(own[0])[: found["cells"].count("|")] if len(own) == 1 else [pair(result) for result in own]
        return found["label"] + "".join(f"| {cell} " for cell in shown) + "|"

    def threshold(found: re.Match[str]) -> str:
        result = results.get(found["name"])
        return f"{found['label']}| {FAILED if result is None else fails_at(result)} |"

    return RUN.sub(lambda _: machine(), THRESHOLD_ROW.sub(threshold, ROW.sub(row, page)))


def spread(runs: list[dict[str, Any]]) -> tuple[str, str]:
    """The median and the range of a ratio. Each run is compared with its own baseline."""
    ratios = [run["ours"] if run["baseline"] is None else run["ours"] / run["baseline"] for run in runs]
    median = figure(statistics.median(ratios), "times")
    if runs[0]["baseline"] is not None:
        median += f" ({figure(statistics.median(run['ours'] for run in runs), runs[0]['unit'])})"
    return median, f"{figure(min(ratios), '')} to {figure(max(ratios), 'times')}"


def filled_noisy(page: str, reports: list[dict[str, dict[str, Any]]]) -> str:
    """The page with the noisy rows of these runs. Leaving out a failed run would flatter the range."""

    def row(found: re.Match[str]) -> str:
        name = found["name"]
        if any(name not in report for report in reports):
            sys.exit(f"error: a run lacks {name}, so the page is unchanged: repeat `make bench-noisy`")
        median, extremes = spread([report[name] for report in reports])
        return f"{found['label']}| {median} | {extremes} "

    return NOISY_RUNS.sub(lambda _: f"{machine()} Each row covers {len(reports)} runs.", NOISY_ROW.sub(row, page))


def read(report: Path) -> dict[str, dict[str, Any]]:
    """The results of a report, by name."""
    return {result["name"]: result for result in json.loads(report.read_text())}


def check(report: Path, prefixes: list[str]) -> None:
    """Exit with an error if a prefix has selected no measurement."""
    measured = read(report)
    for prefix in prefixes:
        if not any(name.startswith(prefix) for name in measured):
            page = "e2e/benches/README.md"
            sys.exit(f"error: ONLY has `{prefix}`, which starts no measurement's name: see {page}")


def main() -> None:
    """Print the names of all rows, write their figures, or check a selection."""
    names = {name for page in PAGES for found in ROW.finditer(page.read_text()) for name in found["names"].split()}
    match sys.argv[1:]:
        case ["names"]:
            print(",".join(sorted(names)))
        case ["write", report] if Path(report).exists():
            results = read(Path(report))
            for page in PAGES:
                page.write_text(filled(page.read_text(), results))
            if missing := sorted(names - set(results)):
                sys.exit(f"error: {report} lacks {', '.join(missing)}: the output above has the causes")
        case ["write", report]:
            sys.exit(f"error: {report} does not exist, so the pages are unchanged: run `make bench`")
        case ["noisy-names"]:
            print(",".join(found["name"] for found in NOISY_ROW.finditer(BENCHMARKS.read_text())))
        case ["write-noisy", *reports] if reports:
            BENCHMARKS.write_text(filled_noisy(BENCHMARKS.read_text(), [read(Path(report)) for report in reports]))
        case ["check", report, *prefixes]:
            check(Path(report), prefixes)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
