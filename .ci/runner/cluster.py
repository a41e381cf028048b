"""The steps with the tests that need a cluster: the Rust tests in `e2e/tests/suites` that have `#[ignore]`.

A batch names its tests by the start of their names. A test belongs to the batch with the longest match, so that each
test runs in exactly one step.
"""

import subprocess
from dataclasses import dataclass
from enum import Enum

from runner.step import BIN, HOME, LOGS, PROFILE, Step

CLUSTER = BIN / "mycelium-cluster"
PM2 = HOME / "pm2/node_modules/.bin/pm2"


class On(Enum):
    """What a batch runs on."""

    QUICKSTART = "the cluster of `make up`"
    MACHINES = "that cluster with three machines, and without its validators and miners"
    NOTHING = "no cluster: the tests start their own"
    RELEASE_FILES = "no cluster, and the files of `make dist`"


@dataclass(frozen=True)
class Batch:
    """Tests in one run of nextest. Those that stop the operator, the API server or a machine need one thread."""

    prefixes: list[str]
    threads: int = 1
    on: On = On.QUICKSTART

    def filter(self) -> str:
        """A filter of nextest, without the tests that another batch names more exactly."""
        own = tuple(self.prefixes)
        others = [prefix for batch in batches() if batch is not self for prefix in batch.prefixes]
        taken = [prefix for prefix in others if prefix.startswith(own)]
        tests = f"test(/^({'|'.join(own)})/)"
        return f"{tests} and not test(/^({'|'.join(taken)})/)" if taken else tests


STEPS = {
    # In each run of CI. `make up` ends when the chain has revealed weights, and the tour then reads that new cluster.
    "tour": [Batch(["tour::"])],
    # The faults that would cost users most.
    "day": [
        Batch(["isolated::lease::", "wallet::programs::sdk_10_without_key"], threads=3),
        Batch(["updates::good_release"]),
        Batch(["failover::day::"], on=On.MACHINES),
    ],
    "operator": [
        Batch(["isolated::", "neighbours::"], threads=4),
        Batch(["install::", "local_cluster::", "monitoring::", "python::", "repair::", "schedules::"]),
        Batch(["updates::income"]),
        Batch(["gateway::identity::"]),
        # These leave a fourth subnet and another validator on the chain.
        Batch(["tour::tutorial", "tour::local_example"]),
    ],
    "plugin": [
        # Tests with a chain of their own run beside those that stop the quickstart's chain or change its nodes.
        Batch(
            [
                *["plugin::", "chain::", "fields::", "group::", "signing::"],
                *["wallet::programs::sdk_11_mounted", "miners::serving::open_request"],
            ],
            threads=3,
        ),
    ],
    # These pods install Python packages, and would get almost no processor time beside the tests of another part.
    "source": [Batch(["wallet::git::"], threads=2)],
    # The test of the log kills the API server.
    "daily-work": [Batch(["plugin::daily::"], threads=3), Batch(["plugin::daily::log::"])],
    "adopt": [Batch(["plugin::adopt::"], threads=3)],
    "adopt-results": [Batch(["plugin::adopt::result::", "plugin::adopt::rounds::"], threads=3)],
    "backup": [Batch(["backup::"])],
    "machines": [
        Batch(["updates::long_warm_ups"]),
        Batch(["failover::validator_that_is_cut_off", "failover::standby_continues_with_all_files"], on=On.MACHINES),
    ],
    "release": [Batch(["empty_cluster::release::", "empty_cluster::helm::"], on=On.NOTHING)],
    "install": [Batch(["empty_cluster::install::"], on=On.RELEASE_FILES)],
    "images": [Batch(["empty_cluster::dockerfile::make_install"], on=On.NOTHING)],
    "cluster-long": [
        Batch(["wallet::"], threads=2),
        Batch(["miners::serving::"], threads=2),
        Batch(["plugin::actions::long::", "plugin::import::long::", "plugin::why::long::"], threads=3),
        Batch(["gateway::", "miners::", "store::", "updates::long_epochs"]),
        Batch(["gateway::identity::long::"]),
    ],
    "failover-long": [Batch(["failover::"], on=On.MACHINES)],
    "failover-releases": [Batch(["failover::releases::", "failover::diagnosis::"], on=On.MACHINES)],
    "server": [Batch(["empty_cluster::install::in_use::"], on=On.RELEASE_FILES)],
    "kind-install": [Batch(["empty_cluster::kind::"], on=On.RELEASE_FILES)],
    "dockerfile-long": [Batch(["empty_cluster::dockerfile::"], on=On.NOTHING)],
}


def batches() -> list[Batch]:
    """The batches of all steps."""
    return [batch for step in STEPS.values() for batch in step]


def check_first_table(step: Step) -> bool:
    """Return whether `make up` has ended with a table of healthy validators and miners."""
    table = (LOGS / f"{step.name}.log").read_text().rpartition("$ kubectl mycelium status -A")[2]
    if "miner/miner-1" not in table or "WeightsLate" in table or "NoIncentive" in table:
        step.problem = "`make up` has not ended with a table without problems"
        return False
    return True


def prepare(step: Step, on: On) -> bool:
    """Provide what a batch runs on. Return whether that has succeeded."""
    if on is On.NOTHING:
        # The first pages of the manual start from pm2.
        return step.make(str(PM2))
    if on is On.RELEASE_FILES:
        return step.make("dist", f"PROFILE={PROFILE}")
    if on is On.QUICKSTART and step.name == "plugin":
        return step.make("up") and check_first_table(step)
    if on is On.QUICKSTART:
        return step.make("up", *([str(PM2)] if step.name.startswith("adopt") else []))
    # The validators and miners of the quickstart would only take processor time.
    nodes = ["validators,miners", "--all", "--namespace=quickstart"]
    return step.make("up", "NODES=3") and step.run(CLUSTER, "kubectl", "delete", *nodes)


def run(step: Step) -> None:
    """Run the batches of a step on a new cluster. It is removed afterwards, and its logs are kept."""
    step.run(CLUSTER, "down")
    try:
        prepared = None
        for batch in STEPS[step.name]:
            if batch.on is not prepared and not prepare(step, batch.on):
                return
            prepared = batch.on
            flags = ["--profile=cluster", "--run-ignored=only", f"--test-threads={batch.threads}"]
            step.nextest(*flags, "--filterset", batch.filter(), PM2=str(PM2))
    finally:
        logs = HOME / "cluster-mycelium-test/logs"
        if logs.exists():
            subprocess.run(["cp", "-rT", logs, LOGS / step.name], check=False)
            for pod in logs.parent.glob("nodes/*/logs/mycelium-system_*"):
                subprocess.run(["cp", "-r", pod, LOGS / step.name], check=False)
        step.run(CLUSTER, "down")


def kind(step: Step) -> None:
    """Run `make up CLUSTER=kind` from nothing. It ends when the chain has revealed the weights."""
    step.run(CLUSTER, "down")
    try:
        step.check("up", "CLUSTER=kind")
        check_first_table(step)
    finally:
        step.run(CLUSTER, "down")
