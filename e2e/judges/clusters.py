"""Checks a group of two owners, each with a cluster and an operator. Only the chain and slow links connect them."""

from __future__ import annotations

import contextlib
import json
import os
import re
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from client import call, revision
from histories import Checker
from network import Links
from owners import BETWEEN, ROUND_TRIP_S, Json
from programs import ROOT, SIDECAR, JudgeError, run, until
from session import Session

SYSTEM = "--namespace=mycelium-system"
# Hotkey files of the validators in the genesis of the quickstart, by their stake.
FILES = dict(enumerate(re.findall(r'{"accountId.*', (ROOT / "e2e/quickstart.yaml").read_text())[:3], 1))
HOTKEYS = {number: json.loads(file)["ss58Address"] for number, file in FILES.items()}


@dataclass
class Cluster:
    """The cluster of one owner."""

    name: str
    network: str
    # Address at which its pods reach this machine.
    outside: str
    validators: list[int]
    # Name of the Helm release.
    release: str = "mycelium"

    def run(self, *words: str, text: str | None = None) -> str:
        """Runs `mycelium-cluster`."""
        environ = os.environ | {"MYCELIUM_CLUSTER_NAME": self.name, "MYCELIUM_NETWORK": self.network}
        program = str(SIDECAR.with_name("mycelium-cluster"))
        return run([program, *words], f"run {words[:3]}", cwd=ROOT, env=environ, input=text)

    def get(self, *words: str) -> Any:  # noqa: ANN401 - JSON
        """An object, or an empty one if it does not exist."""
        return json.loads(self.run("kubectl", "get", *words, "--ignore-not-found", "--output=json") or "{}")

    def patch(self, kind: str, name: str, spec: Json) -> None:
        """Changes the spec of a resource."""
        self.run("kubectl", "patch", kind, name, "--type=merge", f"--patch={json.dumps({'spec': spec})}")

    def install(self, endpoint: str, *values: str) -> None:
        """Installs Mycelium, and creates the validators."""
        tags = dict(re.findall(r"^localhost/mycelium/(\w+):(\S+)", self.run("images"), re.MULTILINE))
        helm = ["helm", "upgrade", "--install", "--create-namespace", SYSTEM]
        self.run(*helm, "mycelium-crds", "charts/mycelium-crds")
        self.run("kubectl", "wait", "--for=condition=Established", "crd", "--all")
        parts = ("operator", "sidecar", "devchain")
        images = [f"--set-string={part}.image.tag={tags[part]}" for part in parts]
        images += [f"--set={part}.image.repository=localhost/mycelium/{part}" for part in parts]
        self.run(*helm, self.release, "charts/mycelium", *images, f"--set=network.endpoints={{{endpoint}}}", *values)
        container = {
            "name": "main",
            "image": "localhost/mycelium/example:dev",
            "args": ["-c", "import time; time.sleep(1e6)"],
        }
        template = {"spec": {"containers": [container], "terminationGracePeriodSeconds": 1}}
        for number in self.validators:
            self.run("kubectl", "create", "secret", "generic", f"v{number}", f"--from-literal=hotkey={FILES[number]}")
            spec = {"hotkeySecretRef": {"name": f"v{number}"}, "template": template}
            resource = {"apiVersion": "mycelium.network/v1alpha1", "kind": "Validator", "spec": spec}
            self.run("kubectl", "apply", "-f-", text=json.dumps(resource | {"metadata": {"name": f"v{number}"}}))

    def address(self, *service: str) -> str:
        """The address of a Service, as soon as it exists."""
        return str(until(f"Service {service}", lambda: self.get("service", *service))["spec"]["clusterIP"])

    def group(self) -> Json:
        """The group in the status of the Network."""
        return dict(self.get("network", "default").get("status", {}).get("group", {}))

    def condition(self, kind: str, name: str, wanted: str) -> str:
        """Status, reason and message of a condition."""
        conditions = self.get(kind, name).get("status", {}).get("conditions", [])
        return "".join(f"{it['status']} {it['reason']} {it['message']}" for it in conditions if it["type"] == wanted)

    def until_voters(self, count: int) -> None:
        """Waits until the Network shows a leader and a number of voters."""
        self.until(f"{count} voters", lambda: (group := self.group()).get("leader") and len(group["voters"]) == count)

    def until(self, what: str, search: Callable[[], object]) -> None:
        """Waits for a state. Pods get a changed file only after a while."""
        try:
            until(f"{what} in {self.name}", search, timeout_s=300)
        except JudgeError as error:
            raise JudgeError(f"{error}\n{self.run('kubectl', 'describe', 'networks,validators')}") from None

    def link_store(self, number: int, folder: Path) -> str:
        """The URL of the store in the current pod of a validator, through the files of its sidecar's process."""

        def socket() -> Path | None:
            statuses = self.get("pod", f"validator-v{number}").get("status", {}).get("initContainerStatuses", [])
            container = statuses[-1].get("containerID", "").rpartition("/")[2] if statuses else ""
            for process in Path("/proc").glob("[0-9]*"):
                with contextlib.suppress(OSError):
                    if container and container in (process / "cgroup").read_text():
                        found = process / "root/run/mycelium/store.sock"
                        return found if found.exists() else None
            return None

        link = folder / f"{number}.sock"
        link.unlink(missing_ok=True)
        link.symlink_to(until(f"store of validator {number}", socket))
        return f"unix://{link}"


@contextlib.contextmanager
def running(cluster: Cluster) -> Iterator[Cluster]:
    """Runs an empty cluster."""
    cluster.run("down")
    try:
        cluster.run("start")
        yield cluster
    finally:
        cluster.run("down")


def clusters(session: Session) -> None:
    """Follows the guide for two owners, and checks the history of the store meanwhile."""
    with (
        running(Cluster("mycelium-test", "10.46.0.0/15", "10.47.255.253", [1])) as founder,
        running(Cluster("mycelium-other", "10.48.0.0/15", "10.49.255.253", [2, 3], "bittensor")) as partner,
        tempfile.TemporaryDirectory(prefix="judges-") as folder,
    ):
        links = Links(ROUND_TRIP_S)
        external = connect(session, links, founder, partner)
        own = founder.link_store(1, Path(folder))
        theirs = [partner.link_store(number, Path(folder)) for number in partner.validators]
        with contextlib.closing(Checker(session, "puts", [own, *theirs], timeout="10s")) as checker:
            checker.step([own, *theirs])
            founder.patch("network", "default", {"group": {"external": [it | {"vote": True} for it in external]}})
            partner.until_voters(3)
            checker.step([own, *theirs])

            founder.patch("validator", "v1", {"suspend": True})
            founder.until("the end of the pod", lambda: not founder.get("pod", "validator-v1"))
            checker.step(theirs)
            founder.patch("validator", "v1", {"suspend": False})
            until("the founder's store", lambda: revision([founder.link_store(1, Path(folder))]))
            checker.step([own, *theirs])

            with links.cut(BETWEEN):
                founder.until("no leader", lambda: not founder.group().get("leader"))
                checker.step(theirs)
            checker.step([own, *theirs])
            session.add("two clusters: history", checker.failure())

        restart_all(session, founder, partner)
        founder.patch("network", "default", {"group": {"external": external[:1]}})
        founder.until_voters(1)
        partner.until("the reason", lambda: "group.external" in partner.condition("validator", "v3", "Voter"))
        kept = partner.link_store(2, Path(folder))
        session.expect("two clusters: the other member continues", call(kept, "put", "a", "1"), 0, "OK")


def connect(session: Session, links: Links, founder: Cluster, partner: Cluster) -> list[Json]:
    """Lets the partner's validators join as learners. Returns their entries in the founder's Network."""
    genesis = "--set-file=devchain.genesis=e2e/quickstart.genesis.json"
    founder.install("ws://mycelium-devchain.mycelium-system.svc:9944", "--set=devchain.enabled=true", genesis)
    chain = Links().relay((founder.address("mycelium-devchain", SYSTEM), 9944), set(), partner.outside)
    partner.install(f"ws://{partner.outside}:{chain}")

    def public(cluster: Cluster, other: Cluster) -> list[Json]:
        def entry(number: int) -> Json:
            port = links.relay((cluster.address(f"validator-v{number}"), 9101), {BETWEEN}, other.outside)
            return {"hotkey": HOTKEYS[number], "address": f"{other.outside}:{port}"}

        return [entry(number) for number in cluster.validators]

    # Both start with a group of their own, and the default timing.
    founder.until_voters(1)
    partner.until_voters(1)
    addresses, external = public(founder, partner), public(partner, founder)
    group = {"timing": "Wan", "addresses": addresses, "external": external}
    founder.patch("network", "default", {"group": group, "store": {"owners": list(HOTKEYS.values())}})
    for group_id, expected in [("mistyped", "is not signed by"), (founder.group()["clusterId"], "True")]:
        partner.patch(
            "network", "default", {"group": {"timing": "Wan", "join": {"id": group_id, "validators": addresses}}}
        )
        partner.until(expected, lambda: expected in partner.condition("network", "default", "MembersJoined"))  # noqa: B023
    founder.until("all members", lambda: "True" in founder.condition("network", "default", "MembersJoined"))
    voters = [voter["hotkey"] for voter in founder.group()["voters"]]
    session.add("two clusters: others join as learners", None if voters == [HOTKEYS[1]] else f"voters: {voters}")
    return external


def restart_all(session: Session, *owners: Cluster) -> None:
    """Lets both operators replace all pods at the same time. Only one pod may be down at once."""
    most = 0

    def is_done() -> bool:
        nonlocal most
        pods = [pod for owner in owners for pod in owner.get("pods").get("items", [])]
        statuses = [pod["status"].get("initContainerStatuses", [{}])[-1] for pod in pods]
        most = max(most, len(HOTKEYS) - sum(bool(status.get("started")) for status in statuses))
        return sum("RESTARTED" in json.dumps(pod["spec"]) for pod in pods) == len(HOTKEYS)

    for owner in owners:
        owner.patch("network", "default", {"sidecar": {"env": [{"name": "RESTARTED", "value": "1"}]}})
    owners[0].until("new pods", is_done)
    session.add("two clusters: restarts take turns", None if most <= 1 else f"{most} voters were down at once")
