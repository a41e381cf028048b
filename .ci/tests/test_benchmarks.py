"""`make bench` writes each row of the manual's tables from one report, and leaves no process behind."""

import json
import os
import runpy
import signal
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
PAGE = runpy.run_path(str(ROOT / "e2e/benches/page.py"))
ALONE = {"unit": "s", "ours": 93.4, "baseline": None, "bar": 120.0, "bar_is_maximum": True, "pass": True}
COMPARED = {"unit": "ms", "ours": 0.314, "baseline": 0.21, "baseline_name": "etcd", "bar": 1.15}


def test_rows_show_figure_other_side_and_missed_limit():
    page = "| a <!-- a --> | | | |\n| b <!-- b --> | 1 | 2 | 3 |\n| short <!-- a --> | 5 s |\n| text | 7 |\n"
    results = {"a": ALONE, "b": COMPARED | {"bar_is_maximum": False, "pass": False}}
    assert PAGE["filled"](page, results).splitlines() == [
        "| a <!-- a --> | 93 s |  | above 120 s |",
        "| b <!-- b --> | 0.31 ms | 0.21 ms (etcd) | **missed:** below 1.15 times as fast |",
        "| short <!-- a --> | 93 s |",
        "| text | 7 |",
    ]


def test_row_of_alternating_rounds_has_their_range():
    result = COMPARED | {"ratio": 1.495, "ratio_range": [1.21, 1.68], "bar_is_maximum": True, "pass": False}
    row = PAGE["filled"]("| a <!-- a --> | | |", {"a": result})
    assert row == "| a <!-- a --> | 0.31 ms, or 1.5 times as much (1.2 to 1.7) | 0.21 ms (etcd) |"


def test_row_with_several_names_has_both_sides_in_each_cell():
    results = {"a": COMPARED | {"pass": True}, "b": COMPARED | {"pass": False}}
    row = PAGE["filled"]("| two <!-- a b --> | | |", results)
    assert row == "| two <!-- a b --> | 0.31 (0.21) | **missed:** 0.31 (0.21) |"


def test_threshold_row_shows_only_the_limit():
    page = "".join(f"| `{name}` <!-- threshold --> | old |\n" for name in "abc")
    assert PAGE["filled"](page, {"a": ALONE, "b": ALONE | {"pass": False}}).splitlines() == [
        "| `a` <!-- threshold --> | above 120 s |",
        "| `b` <!-- threshold --> | **missed:** above 120 s |",
        "| `c` <!-- threshold --> | **the measurement failed** |",
    ]


def test_each_threshold_belongs_to_a_published_figure():
    thresholds = {row["name"] for page in PAGE["PAGES"] for row in PAGE["THRESHOLD_ROW"].finditer(page.read_text())}
    assert thresholds
    assert thresholds <= {row["names"] for row in PAGE["ROW"].finditer(PAGE["BENCHMARKS"].read_text())}


def test_no_figure_of_an_earlier_run_stays():
    page = PAGE["filled"]("<!-- run -->\nMeasured in 1999.\n\n| a <!-- a --> | 5 s |\n", {})
    assert "1999" not in page
    assert page.endswith("| a <!-- a --> | **the measurement failed** |\n")


NOISY = "| a <!-- noisy: a --> | old | old | target |"


def test_noisy_row_compares_each_run_with_its_own_baseline():
    reports = [{"a": COMPARED | {"ours": ours, "baseline": other}} for ours, other in [(8, 4), (30, 2), (6, 2)]]
    assert PAGE["filled_noisy"](NOISY, reports) == "| a <!-- noisy: a --> | 3 times (8 ms) | 2 to 15 times | target |"
    assert PAGE["filled"](NOISY, reports[0]) == NOISY


def test_noisy_row_does_not_leave_out_a_failed_run():
    with pytest.raises(SystemExit, match="a run lacks a"):
        PAGE["filled_noisy"](NOISY, [{"a": ALONE}, {}])


def test_each_row_has_a_measurement():
    sources = "".join(file.read_text() for file in (ROOT / "e2e").glob("**/benches/**/*.rs"))
    rows = [row for page in PAGE["PAGES"] for row in PAGE["ROW"].finditer(page.read_text())]
    names = [name for row in rows for name in row["names"].split()]
    assert names
    names += [row["name"] for row in PAGE["NOISY_ROW"].finditer(PAGE["BENCHMARKS"].read_text())]
    # The benchmark of updates joins the kind of release and the measure.
    parts = [name.removeprefix("updates_").rsplit("_", 1) if name.startswith("updates_") else [name] for name in names]
    assert [words for words in parts if any(f'"{word}"' not in sources for word in words)] == []


def test_prefix_that_selects_no_measurement_fails(tmp_path):
    report = tmp_path / "report.json"
    report.write_text(json.dumps([ALONE | {"name": "hook_start_ms"}]))

    def check(*prefixes):
        command = [sys.executable, ROOT / "e2e/benches/page.py", "check", report, *prefixes]
        return subprocess.run(command, capture_output=True, text=True, check=False)

    assert check("hook").returncode == 0
    mistyped = check("hook", "hoko")
    assert mistyped.returncode == 1
    assert "`hoko`" in mistyped.stderr


FLEET = """
import pathlib, select, signal, sys
signal.signal(signal.SIGHUP, signal.SIG_DFL)  # The tests may run under `nohup`.
import fleet
with fleet.Processes(pathlib.Path(sys.argv[1])) as processes:
    print(processes.start("node", "sleep", 600).popen.pid, flush=True)
    # Python would never handle a signal that arrives just before a read without a timeout.
    while not select.select([sys.stdin], [], [], 0.1)[0]:
        pass
"""


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGHUP])
def test_signal_ends_the_processes_of_a_fleet(tmp_path, number):
    command = [sys.executable, "-c", FLEET, tmp_path]
    folder = ROOT / "e2e/benches/sidecar"
    with subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as bench:
        node = int(bench.stdout.readline())
        bench.send_signal(number)
        bench.wait()
    with pytest.raises(ProcessLookupError):
        os.kill(node, signal.SIGKILL)
