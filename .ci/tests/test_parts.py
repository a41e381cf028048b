"""No test is left out: each step and each cluster test belongs to one part."""

import re
import subprocess
from collections import Counter

from commands import ROOT
from runner import cluster, parts, rust
from runner.step import rust_tests


def test_each_step_belongs_to_one_part():
    assert Counter(step for steps in parts.PARTS.values() for step in steps) == Counter(list(parts.STEPS))


def test_each_name_has_one_meaning():
    assert set(parts.steps_of(list(parts.GROUPS))) == set(parts.STEPS)
    assert not parts.GROUPS.keys() & {*parts.PARTS, *parts.STEPS}
    assert all(parts.PARTS[name] == [name] for name in parts.PARTS.keys() & parts.STEPS.keys())


def test_each_cluster_test_belongs_to_one_batch():
    ignored = rust_tests("--run-ignored=only")
    selected = [test for one in cluster.batches() for test in rust_tests("--run-ignored=only", "-E", one.filter())]
    assert sorted(selected) == sorted(ignored)
    names = [test.split()[1] for test in ignored]
    prefixes = [prefix for batch in cluster.batches() for prefix in batch.prefixes]
    assert [prefix for prefix in prefixes if not any(name.startswith(prefix) for name in names)] == []


def test_each_slow_test_and_each_need_names_a_test():
    listed = rust.slow_tests()
    assert set(listed) == {name for name, step in parts.STEPS.items() if step is rust.slow}
    assert {name for names in listed.values() for name in names} - {test.split()[1] for test in rust_tests()} == set()
    assert [need.tests for need in rust.NEEDS if not rust_tests("-E", need.tests)] == []


def test_contributing_has_a_row_for_each_part():
    section = (ROOT / "CONTRIBUTING.md").read_text().split("\n## Parts\n")[1].split("\n## ")[0]
    assert re.findall(r"(?m)^\| `([\w-]+)` \|", section) == list(parts.PARTS)


def test_help_shows_three_targets_for_tests():
    lines = subprocess.check_output(["make", "help"], cwd=ROOT, text=True).splitlines()
    targets = [line.split()[0] for line in lines if re.match(r"  (test|\S+ +(Run the tests|Test ))", line)]
    assert targets == ["test", "test-all", "test-long"]
