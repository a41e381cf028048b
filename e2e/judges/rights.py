"""Checks who may use the store: validators by their stake, miners, and clients with a token."""

from __future__ import annotations

import base64
import contextlib
import json
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

from client import PATIENT, call, until_leader
from faults import frozen
from programs import (
    DEVCHAIN,
    SIDECAR,
    TIMEOUT_S,
    JudgeError,
    background,
    judges,
    run,
    until,
)
from servers import (
    HOTKEYS,
    MINER,
    devchain,
    node_folder,
    peer_port,
    sidecar,
    start_again,
    validators,
)
from session import Session

# Number of writes of a miner while a validator fails.
WRITES = 40


def roles(session: Session) -> None:
    """Takes the stake of a validator away, and checks that its requests fail and its watches end."""
    with contextlib.ExitStack() as stack:
        chain = stack.enter_context(devchain(dict.fromkeys(HOTKEYS.values(), 5000)))
        limits = [{"to": HOTKEYS[2], "keys": 1}]
        network = {"endpoints": [chain], "minimum_stake": "1000", "store": {"limits": limits}}
        running = list(stack.enter_context(validators(settings=network)))
        until_leader(running)
        rich, limited, poor = running

        def can_i(url: str, *words: str) -> subprocess.CompletedProcess[str]:
            socket = url.removeprefix("unix://").replace("store.sock", "sidecar.sock")
            words = (str(SIDECAR), "can-i", *words, "--socket", socket)
            return subprocess.run(words, capture_output=True, text=True, check=False)  # noqa: S603

        def expect(what: str, done: subprocess.CompletedProcess[str], code: int, text: str) -> None:
            session.expect(f"roles: {what}", done, code, text)

        until("roles", lambda: all(can_i(url, "write", "shared/a").returncode == 0 for url in running))
        stake = ["--from=//Ferdie", f"--hotkey={HOTKEYS[3]}", "--netuid=1", "--amount=4500", f"--url={chain}"]
        expect("validators write shared keys", call(poor, "put", "shared/a", "1"), 0, "OK")
        expect("and no others", call(poor, "put", "a", "1"), 1, "etcdserver: permission denied")
        expect("the first key is within the limit", call(limited, "put", "shared/b", "1"), 0, "OK")
        expect("the second key is not", call(limited, "put", "shared/c", "1"), 1, "stores 1 keys, and its limit is 1")
        expect("can-i gives the rule", can_i(poor, "write", "shared/a"), 0, "own validators may write `shared/`")
        events = node_folder(poor) / "watch"
        words = [judges(), "etcdctl", "--endpoints", poor, *PATIENT, "watch", "shared/", "--prefix", "--rev=1"]
        watch = background(stack, words, events)
        until("first event", lambda: "shared/a" in events.read_text())
        run([str(DEVCHAIN), "tx", "remove-stake", *stake], "remove the stake")
        until("end of the watch", lambda: watch.poll() is not None)
        session.add("roles: the watch ends", None if watch.returncode else f"exit code 0: {events.read_text()}")
        expect("requests fail", call(poor, "get", "shared/a"), 1, "etcdserver: permission denied")
        expect("can-i gives the reason", can_i(poor, "read", "shared/a"), 2, "below the minimum of 1000")
        # After its write, this validator has the latest roles.
        expect("others keep their rights", call(rich, "put", "shared/a", "2"), 0, "OK")
        expect(
            "others see the same",
            can_i(rich, "read", "shared/a", "--as", HOTKEYS[3]),
            2,
            "raise the stake of the validator to 1000",
        )
        run([str(DEVCHAIN), "tx", "add-stake", *stake], "return the stake")
        until("return of the rights", lambda: call(poor, "get", "shared/a").returncode == 0)


def outside(session: Session) -> None:
    """Uses the store from the pod of a miner and by hand, and kills the validator that the miner uses."""
    with contextlib.ExitStack() as stack:
        stakes = {**dict.fromkeys(HOTKEYS.values(), 5000), MINER: 0}
        chain = stack.enter_context(devchain(stakes))
        running = stack.enter_context(validators(settings={"endpoints": [chain], "minimum_stake": "1000"}))
        first = next(iter(running))
        until_leader(running)
        network = json.loads((node_folder(first) / "network.json").read_text())
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="judges-")))
        miner, process = sidecar(stack, folder / "miner", 4, network, "--kind=miner")
        members = [f"{member['hotkey']}@{member['address']}" for member in network["group"]["members"]]

        def connect(name: str, number: int, *validators: str) -> str:
            (folder / name).write_text("0x" + f"{number:02x}" * 32)
            url = f"unix://{folder / name}.sock"
            words = [str(SIDECAR), "store", "connect", "--group=judges", f"--hotkey-file={folder / name}"]
            words += [f"--listen={url}", *(f"--validator={validator}" for validator in validators)]
            background(stack, words, folder / f"{name}.log")
            return url

        by_hand, unknown = connect("hand", 4, *members), connect("unknown", 5, *members)
        other = connect(
            "other", 4, f"{HOTKEYS[1]}@{members[1].partition('@')[2]}", f"{MINER}@{members[2].partition('@')[2]}"
        )

        def expect(what: str, done: subprocess.CompletedProcess[str], code: int, text: str) -> None:
            session.expect(f"outside: {what}", done, code, text)

        own = f"miners/{MINER}/"
        until("store of the miner", lambda: call(miner, "put", f"{own}a", "1").returncode == 0)
        expect("a process by hand has the same rights", call(by_hand, "get", f"{own}a"), 0, "1")
        expect("validators read what miners write", call(first, "get", f"{own}a"), 0, "1")
        expect("miners read what validators write", call(first, "put", "shared/a", "2"), 0, "OK")
        expect("and see it at once", call(miner, "get", "shared/a"), 0, "2")
        expect("miners do not write shared keys", call(miner, "put", "shared/a", "3"), 1, "permission denied")
        expect("unknown hotkeys have no rights", call(unknown, "get", "shared/a"), 1, "permission denied")
        expect("other hotkeys are no validators", call(other, "--command-timeout=5s", "get", "shared/a"), 1, "")

        words = [judges(), "etcdctl", "--endpoints", miner, "watch", f"{own}b", "--rev=1", "--write-out=json"]
        watch = subprocess.Popen(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)  # noqa: S603
        stack.callback(watch.kill)
        written = []
        for number in range(WRITES):
            if number == WRITES // 2:
                running[connected(process.pid, {url: peer_port(url) for url in running})].kill()
            written.append(str(number))
            done = call(miner, "put", f"{own}b", str(number))
            if done.returncode:
                expect(f"write {number}", done, 0, "OK")
        seen: list[str] = []
        reader = threading.Thread(target=lambda: seen.extend(values(watch, len(written))))
        reader.start()
        reader.join(TIMEOUT_S)
        session.add("outside: the watch has each write once", None if seen == written else f"{seen}")


def tokens(session: Session) -> None:
    """Reads and watches with a token, over TLS with a certificate that is added and renewed."""
    with contextlib.ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="judges-")))
        chain = stack.enter_context(devchain({**dict.fromkeys(HOTKEYS.values(), 5000), MINER: 0}))
        running = stack.enter_context(validators(None, 3, None, {"endpoints": [chain]}, f"--store-tls-dir={folder}"))
        first, second, _ = running
        until("write without a certificate", lambda: call(second, "put", "shared/a", "one").stdout)
        urls = [f"https://localhost:{peer_port(url)}" for url in running]
        (folder / "hotkey").write_text("0x" + "04" * 32)
        authority = f"--cacert={folder / 'tls.crt'}"

        def token(group: str) -> str:
            words = [str(SIDECAR), "store", "token", f"--group={group}", f"--hotkey-file={folder / 'hotkey'}"]
            return run(words, "create a token").strip()

        def expect(what: str, code: int, text: str, *words: str) -> None:
            session.expect(f"tokens: {what}", call(",".join(urls), authority, *words), code, text)

        user, get = f"--user={MINER}:{token('judges')}", ("get", "shared/a")
        for key in ("rsa:2048", "ec -pkeyopt ec_paramgen_curve:P-256"):
            command = f"openssl req -x509 -nodes -newkey {key} -subj /CN=store -addext subjectAltName=DNS:localhost"
            run([*command.split(), "-keyout", str(folder / "tls.key"), "-out", str(folder / "tls.crt")], "certify")
            until("read with the new certificate", lambda: all(call(url, authority, user, *get).stdout for url in urls))
        expect("a miner reads shared keys", 0, "one", user, *get)
        expect("each validator accepts the token", 0, urls[2], user, "endpoint", "status")
        expect("the role limits the token", 1, "permission denied", user, "get", "validators/a")
        expect("a token does not write", 1, "store connect", user, "put", f"miners/{MINER}/a", "1")
        expect("no token", 1, "user name is empty", *get)
        expect("another group", 2, "authentication failed", f"--user={MINER}:{token('other')}", *get)
        expect("another user", 2, "authentication failed", f"--user={HOTKEYS[1]}:{token('judges')}", *get)

        words = [judges(), "etcdctl", "--endpoints", urls[0], *PATIENT, authority, user, "watch", "shared/a", "--rev=1"]
        watch = background(stack, words, folder / "watch")
        until("first event", lambda: "\none\n" in (folder / "watch").read_text())
        # etcdctl gives up if it reconnects to a member that has no leader yet.
        with frozen(watch):
            running[first].kill()
            running[first].wait()
            start_again(running, first)
            until_leader(running)
        until("write after the restart", lambda: call(second, "put", "shared/a", "two").stdout)
        until("event after the restart", lambda: "\ntwo\n" in (folder / "watch").read_text())


def values(watch: subprocess.Popen[str], count: int) -> Iterator[str]:
    """Values of the next events of a watch."""
    for line in watch.stdout or ():
        for event in json.loads(line)["Events"]:
            yield base64.b64decode(event["kv"]["value"]).decode()
            count -= 1
        if count <= 0:
            return


def connected(pid: int, ports: dict[str, int]) -> str:
    """The server to which a process is connected."""
    sockets = {str(file.readlink()) for file in Path(f"/proc/{pid}/fd").iterdir()}
    for line in Path(f"/proc/{pid}/net/tcp").read_text().splitlines()[1:]:
        _, _, remote, state, *rest = line.split()
        for name, port in ports.items():
            if (state, int(remote.partition(":")[2], 16)) == ("01", port) and f"socket:[{rest[5]}]" in sockets:
                return name
    raise JudgeError("the miner is connected to no validator")
