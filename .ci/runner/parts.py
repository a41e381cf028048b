"""All steps, and the parts that they belong to. CONTRIBUTING.md says which part guards which directory."""

from collections.abc import Callable
from functools import partial

from runner import cluster, python, rust
from runner.step import Step

SHORT_JUDGES = ["etcdctl", "history", "scans", "tokens", "group", "planted", "roles", "clients", "outages"]
SHORT_JUDGES += ["upkeep", "replicas", "owners", "joining", "miners"]
# Each is a target of the Makefile.
SIMULATIONS = ["simulate-signer", "simulate-fleet", "simulate-failover", "simulate-watchtower", "simulate-raft"]
SIMULATIONS += ["simulate-releases"]

STEPS: dict[str, Callable[[Step], object]] = {
    "rust": rust.quick,
    "rust-weights": rust.slow,
    "rust-slow": rust.slow,
    "fuzz": rust.fuzz,
    "docs": rust.docs,
    "python": partial(python.package, marks="not slow and not etcd"),
    "python-slow": partial(python.package, marks="slow and not etcd"),
    "python-etcd": python.package_with_etcd,
    "compatibility": python.compatibility,
    "subnet": partial(python.subnet, marks="not slow"),
    "subnet-slow": partial(python.subnet, marks="slow"),
    "endurance-short": partial(python.endurance, percent=0),
    "endurance-full": partial(python.endurance, percent=100),
    "sdk": python.sdk,
    "schemathesis": python.schemathesis,
    "soak": python.soak,
    "work": python.work,
    "wheels": python.wheels,
    "runner": lambda step: step.pytest(".ci/tests"),
    "judges": lambda step: step.run("e2e/judges/run.py", "--short", "--only", *SHORT_JUDGES),
    "judges-all": lambda step: step.make("judge"),
    "two-clusters": lambda step: step.run("e2e/judges/run.py", "--short", "--only", "clusters"),
    "conformance": lambda step: step.make("conformance"),
    "conformance-gateway": lambda step: step.make("conformance", "GATEWAY=1"),
    "oldest-python": lambda step: step.make("python-versions", "PYTHONS=python/3.10", "QUICK=1"),
    "python-versions": lambda step: step.make("python-versions"),
    "system-pythons": lambda step: step.pytest(".ci/tests", "system_pythons.py"),
    **dict.fromkeys(SIMULATIONS, lambda step: step.make(step.name)),
    "subnets": lambda step: step.make("subnets"),
    "newest": lambda step: step.pytest("e2e/subnet", "tests/newest.py"),
    "upgrade": lambda step: step.pytest("e2e/compatibility", "upgrade.py"),
    "installs": lambda step: step.pytest(".ci/tests", "installs.py"),
    "publish": lambda step: step.make("test-publish"),
    "kind-up": cluster.kind,
    **dict.fromkeys(cluster.STEPS, cluster.run),
}
# These need root, and the packages of `make test-packages`.
PRIVILEGED = {*cluster.STEPS, "judges-all", "two-clusters", "upgrade", "installs", "publish"} - {"kind-install"}

# The parts of `make test-all`. `.ci/run` runs the first three, and has a fixed budget: a test that enters them pushes
# another one out.
ALL = {
    "quick": ["rust", "python", "compatibility", "subnet", "endurance-short"],
    "runner": ["runner"],
    "tour": ["tour"],
    "weights": ["rust-weights"],
    "day": ["day"],
    "slow": ["rust-slow", "python-slow", "subnet-slow"],
    "clients": ["sdk", "schemathesis", "conformance", "oldest-python"],
    "store": ["judges", "python-etcd"],
    "docs": ["docs"],
    "operator": ["operator"],
    "plugin": ["plugin"],
    "source": ["source"],
    "daily-work": ["daily-work"],
    "adopt": ["adopt"],
    "adopt-results": ["adopt-results"],
    "machines": ["machines"],
    "release": ["release"],
    "install": ["install"],
    "images": ["images"],
}
# The parts that `make test-long` adds.
LONG = {
    "fuzz": ["fuzz"],
    "simulate-signer": ["simulate-signer"],
    "simulate-fleet": ["simulate-fleet"],
    "simulate-lifecycle": ["simulate-failover", "simulate-watchtower"],
    "simulate-raft": ["simulate-raft"],
    "store-long": ["judges-all", "two-clusters"],
    "clients-long": ["conformance-gateway", "subnets", "newest"],
    "python-long": ["python-versions", "system-pythons"],
    "soak": ["soak"],
    "work": ["work"],
    "endurance": ["endurance-full", "simulate-releases"],
    "wheels": ["wheels"],
    "packages": ["installs", "publish"],
    "upgrade": ["upgrade"],
    "backup": ["backup"],
    "cluster-long": ["cluster-long"],
    "failover-long": ["failover-long"],
    "failover-releases": ["failover-releases"],
    "dockerfile-long": ["dockerfile-long"],
    "server": ["server"],
    "kind": ["kind-up", "kind-install"],
}
PARTS = ALL | LONG
# The time that a part may take on two cores, once the programs and tests are compiled.
MINUTES_MAX = dict.fromkeys(ALL, 15) | dict.fromkeys(LONG, 90)
# Each of its two chains goes through 666 epochs, which mostly wait for the end of a fault.
MINUTES_MAX["soak"] = 120

# The groups that the workflow long.yml runs. `kind` has a job of its own there, because it cannot run in a container.
SCHEDULED = {
    "weekly": [*ALL, "upgrade", "backup", "server", "dockerfile-long"],
    "scenarios": ["cluster-long", "clients-long", "failover-long", "failover-releases", "work"],
    "simulations": ["simulate-signer", "simulate-fleet", "simulate-lifecycle"],
    "before-tag": ["soak", "endurance", "python-long", "packages", "wheels", "fuzz", "store-long", "simulate-raft"],
}

# Further names for `ONLY`, which stand for several parts. `all` and `long` are what `make test-all` and
# `make test-long` run by default.
GROUPS = {**SCHEDULED, "all": [*ALL], "long": [*PARTS]}


def steps_of(names: list[str]) -> list[str]:
    """The steps that the names of groups, parts and steps stand for, each once."""
    steps = []
    for name in names:
        if name in GROUPS:
            steps += steps_of(GROUPS[name])
        else:
            steps += PARTS.get(name, [name])
    return list(dict.fromkeys(steps))
