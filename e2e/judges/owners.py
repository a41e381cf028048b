"""Checks groups with replicas of one hotkey, and with two owners at a distance."""

from __future__ import annotations

import contextlib
import json
import signal
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from client import call, group_status, until_leader
from faults import ended
from histories import Checker, lose_leader
from network import Links
from programs import free_port, until
from servers import ALL, Running, devchain, end, node_folder, sidecar, validators
from session import Session

# Round trip between the owners.
ROUND_TRIP_S = 0.1
FOUNDER = [1]
PARTNER = [2, 3]
# One of each owner.
MINERS = [4, 5]
# The end of all links between the owners.
BETWEEN = 0

Json = dict[str, Any]


def network_file(chain: str, members: list[Json], **group: object) -> Json:
    """A network file in which every validator may change all keys."""
    base = {"cluster_id": "judges", "bootstrap_member": ALL[1], "bootstrapped": False, "voters": 3}
    return {
        "network": "test",
        "endpoints": [chain],
        "netuid": 1,
        "genesis_hash": None,
        "minimum_stake": "1000",
        "verification_ttl_s": 60,
        "allow_private_addresses": True,
        "store": {"owners": list(ALL.values())},
        "group": base | {"members": members} | group,
    }


def edit(url: str, network: Json) -> None:
    """Replaces the network file of a sidecar, as the kubelet does."""
    folder = node_folder(url)
    (folder / "next.json").write_text(json.dumps(network))
    (folder / "next.json").rename(folder / "network.json")


class Owners:
    """The founder has validator 1, and a partner has 2 and 3. They share the chain and their public addresses."""

    def __init__(self, stack: contextlib.ExitStack) -> None:
        self.links = Links(ROUND_TRIP_S)
        stakes = {ALL[number]: 5000 for number in FOUNDER + PARTNER} | {ALL[number]: 0 for number in MINERS}
        self.chain = stack.enter_context(devchain(stakes))
        self.ports = {number: free_port() for number in FOUNDER + PARTNER}
        self.public = {number: self.links.relay(("127.0.0.1", port), {BETWEEN}) for number, port in self.ports.items()}
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="judges-")))
        self.running: Running = {}
        for number, port in self.ports.items():
            network = self.of_founder(dict.fromkeys(PARTNER, False)) if number in FOUNDER else self.of_partner()
            flags = ["--kind=validator", f"--peer-listen=127.0.0.1:{port}"]
            url, process = sidecar(stack, folder / str(number), number, network, *flags)
            self.running[url] = process
        stack.callback(end, self.running)
        self.founder, *self.partner = self.running

    @staticmethod
    def members(numbers: list[int], ports: dict[int, int]) -> list[Json]:
        """Validators with their addresses."""
        return [{"hotkey": ALL[number], "address": f"127.0.0.1:{ports[number]}"} for number in numbers]

    def of_founder(self, votes: dict[int, bool]) -> Json:
        """The founder's file, with the partner's validators and their votes."""
        external = [self.members([number], self.public)[0] | {"vote": vote} for number, vote in votes.items()]
        shared = {"external": external, "addresses": self.members(FOUNDER, self.public)}
        return network_file(self.chain, self.members(FOUNDER, self.ports), timing="wan", shared=shared)

    def of_partner(self, **group: object) -> Json:
        """The partner's file. It has no rules, because those of the founder apply."""
        settings = {"timing": "wan", "shared": {"join": self.members(FOUNDER, self.public)}} | group
        return network_file(self.chain, self.members(PARTNER, self.ports), **settings) | {"store": {}}

    def until_group(self, voters: int, learners: int) -> None:
        """Waits until the founder's validator has a leader and these numbers of members."""

        def has_members() -> bool:
            group = group_status(self.founder)
            return bool(group.get("leader")) and (len(group["voters"]), len(group["learners"])) == (voters, learners)

        until(f"group of {voters} voters and {learners} learners", has_members)

    def give_votes(self) -> None:
        """Lets the partner vote."""
        edit(self.founder, self.of_founder(dict.fromkeys(PARTNER, True)))
        self.until_group(3, 0)


@contextlib.contextmanager
def two_owners() -> Iterator[Owners]:
    """Runs both owners, and waits until the partner's validators are learners."""
    with contextlib.ExitStack() as stack:
        both = Owners(stack)
        both.until_group(1, 2)
        yield both


def owners(session: Session) -> None:
    """Checks the history while a partner gets the vote, the founder fails, the link is cut, and a member is removed."""
    with two_owners() as both:
        everybody = list(both.running)
        with contextlib.closing(Checker(session, "puts", everybody, timeout="10s")) as checker:
            checker.step(everybody)
            both.give_votes()
            checker.step(everybody)
            with ended(both.running, both.founder, signal.SIGKILL):
                checker.step(both.partner)
            checker.step(everybody)
            if not session.is_short:
                with both.links.cut(BETWEEN):
                    until("founder without a leader", lambda: not group_status(both.founder)["leader"])
                    checker.step(both.partner)
                checker.step(everybody)
            session.add("two owners: history", checker.failure())

        kept, removed = both.partner
        edit(both.founder, both.of_founder({2: True}))
        both.until_group(1, 1)
        session.expect("two owners: the other member continues", call(kept, "put", "a", "1"), 0, "OK")
        session.expect("two owners: the founder has its write", call(both.founder, "get", "a"), 0, "a\n1")
        if not session.is_short:
            until("reason of the removal", lambda: "group.external" in (group_status(removed)["problem"] or ""))


def miners(session: Session) -> None:
    """Lets a miner of each owner answer a partner's job: while the partner has no vote, and with each voter down."""
    with two_owners() as both, tempfile.TemporaryDirectory(prefix="judges-") as folder, contextlib.ExitStack() as stack:
        # The rules of the guide, in place of one that lets everybody do everything.
        store = {"bindings": [{"to": ALL[number], "read": ["miners/"], "write": ["shared/"]} for number in PARTNER]}
        edit(both.founder, both.of_founder(dict.fromkeys(PARTNER, False)) | {"store": store})
        voting = both.of_founder(dict.fromkeys(PARTNER, True)) | {"store": store}
        # A miner starts at any address of its list. That of the partner has only learners at first.
        learners = both.of_partner(shared={})
        urls = {
            number: sidecar(stack, Path(folder) / str(number), number, network, "--kind=miner")[0]
            for number, network in zip(MINERS, [voting, learners], strict=True)
        }
        partner = urls[MINERS[1]]
        until("job", lambda: call(both.partner[0], "put", "shared/job", "first").returncode == 0)
        until("job at a learner", lambda: "first" in call(partner, "get", "shared/job").stdout)
        refused = call(partner, "put", f"miners/{ALL[MINERS[1]]}/a", "1")
        session.add("miners: a learner denies no write", refused.stderr if "denied" in refused.stderr else None)
        edit(partner, both.of_partner())

        def answer(job: str, validator: str) -> None:
            until("job", lambda: call(validator, "put", "shared/job", job).returncode == 0)
            for number, miner in urls.items():
                key, name = f"miners/{ALL[number]}/{job}", f"miners: miner {number}, {job}"
                session.expect(f"{name}: reads the job", call(miner, "get", "shared/job"), 0, job)
                session.expect(f"{name}: answers", call(miner, "put", key, "9"), 0, "OK")
                session.expect(f"{name}: the partner has the answer", call(validator, "get", key), 0, "\n9")

        answer("learners", both.partner[0])
        edit(both.founder, voting)
        both.until_group(3, 0)
        for job, down in [("founder-down", both.founder), ("partner-down", both.partner[1])]:
            with ended(both.running, down, signal.SIGKILL):
                answer(job, both.partner[0])
            until_leader(both.running)


def joining(session: Session) -> None:
    """Joins with wrong settings, which must name their cause, and then uses the founder's store as a client."""
    with validators(count=1, timing="wan", voters=3) as running, contextlib.ExitStack() as stack:
        founder = until_leader(running)
        call(founder, "put", "kept", "1")
        network = json.loads((node_folder(founder) / "network.json").read_text())
        [theirs] = network["group"]["members"]
        own = {"hotkey": ALL[2], "address": f"127.0.0.1:{free_port()}"}
        network["group"]["shared"] = {"external": [own]}
        edit(founder, network)

        def joins(**group: object) -> Json:
            settings = {"timing": "wan", "shared": {"join": [theirs]}} | group
            return network_file("ws://127.0.0.1:1", [own], **settings)

        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="judges-")))
        flags = ["--kind=validator", f"--peer-listen={own['address']}"]
        url, _ = sidecar(stack, folder / "2", 2, joins(cluster_id="mistyped"), *flags)
        for wrong, cause in [
            (joins(cluster_id="mistyped"), "is not signed by"),
            (joins(shared={"join": [theirs | {"hotkey": ALL[3]}]}), f"{ALL[1]} answered instead of {ALL[3]}"),
            (joins(timing="lan"), "give both the same `group.timing`"),
        ]:
            edit(url, wrong)
            until(f"problem `{cause}`", lambda: cause in (group_status(url).get("problem") or ""))  # noqa: B023
            session.add(f"joining: {cause}", "it has joined" if group_status(founder)["learners"] else None)

        alone = network_file("ws://127.0.0.1:1", [own], cluster_id="own", bootstrap_member=ALL[2])
        remote = {"group": "judges", "validators": [theirs]}
        edit(url, alone | {"remote_store": remote})
        until("own store", lambda: call(url, "put", "own", "1").returncode == 0)
        edit(url, alone | {"remote_store": remote | {"for_validators": True}})
        until("remote store", lambda: "kept" in call(url, "get", "kept").stdout)
        session.expect("joining: a validator writes to a remote store", call(url, "put", "far", "1"), 0, "OK")
        session.expect("joining: the key is there", call(founder, "get", "far"), 0, "far")
        edit(url, alone)
        until("own store again", lambda: "own" in call(url, "get", "own").stdout)


def replicas(session: Session) -> None:
    """Checks the history of three sidecars with one hotkey while their leader is killed."""
    ports = [free_port() for _ in range(3)]
    members = [{"hotkey": ALL[1], "replica": at, "address": f"127.0.0.1:{port}"} for at, port in enumerate(ports)]
    network = network_file("ws://127.0.0.1:1", members)
    with tempfile.TemporaryDirectory(prefix="judges-") as folder, contextlib.ExitStack() as stack:
        running: Running = {}
        for replica, port in enumerate(ports):
            flags = ["--kind=validator", f"--replica={replica}", f"--peer-listen=127.0.0.1:{port}"]
            url, process = sidecar(stack, Path(folder) / str(replica), 1, network, *flags)
            running[url] = process
        stack.callback(end, running)
        lose_leader(session, "3 replicas", running, "killed")
