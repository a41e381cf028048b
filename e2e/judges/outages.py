"""Checks that watches and leases survive while validators lose their majority."""

from __future__ import annotations

import contextlib
import signal

from client import call, until_leader
from faults import ended
from network import Links
from programs import background, judges, until
from rights import connected
from servers import node_folder, peer_port, subnet
from session import Session

# Seconds. A request without a majority fails after a longer time.
TTL = "6"


def outages(session: Session) -> None:
    """Cuts off the validator that a miner uses, and then takes the majority from a leader."""
    links = Links()
    with contextlib.ExitStack() as stack:
        running, miner, process = stack.enter_context(subnet(links))
        first = next(iter(running))
        call(first, "put", "shared/job", "before")
        events = node_folder(miner) / "watch"
        # etcdctl asks for an error without a leader, and Go's client does not.
        background(stack, [judges(), "watch", miner, "shared/job"], events)
        until("first event", lambda: "before" in events.read_text())
        alone = connected(process.pid, {url: peer_port(url) for url in running})
        others = [url for url in running if url != alone]
        with links.cut(int(node_folder(alone).name)):
            session.expect(
                "outages: the majority writes", call(until_leader(others), "put", "shared/job", "cut"), 0, "OK"
            )
            seen = until("event of the majority", lambda: (text := events.read_text()).count("\n") > 1 and text)
        session.add("outages: the watch has each job once", None if seen == "before\ncut\n" else f"{seen}")

        leader = until_leader(running)
        lease = call(leader, "lease", "grant", TTL).stdout.split()[1]
        # Followers that keep running would elect another leader, which starts all leases again.
        one, other = (url for url in running if url != leader)
        with ended(running, one, signal.SIGKILL), ended(running, other, signal.SIGKILL):
            session.expect("outages: no write without a majority", call(leader, "put", "shared/a", ""), 1, "etcdserver")
        renewed = call(leader, "lease", "keep-alive", "--once", lease)
        session.expect("outages: the lease survives", renewed, 0, f"keepalived with TTL({TTL})")
