"""Checks default rights, space, restores, deregistered hotkeys, and new rules without a chain."""

from __future__ import annotations

import contextlib
import json
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from client import PATIENT, call, statuses, until_leader
from programs import DEVCHAIN, SIDECAR, TIMEOUT_S, background, judges, run, until
from servers import ALL, HOTKEYS, MINER, Running, devchain, end, node_folder, start_again, validators
from session import Session

# A validator of another owner, and the hotkey that gets the UID of the miner. Their seeds are 5 and 6.
FOREIGN = ALL[5]
SUCCESSOR = "5HMmMroL5k2nR6FYVQMeK2WUZUpcycRBRswnq1zmrnvLrgpw"
MIB = 1024 * 1024
DENIED = "etcdserver: permission denied"
FULL = "database space exceeded"
RULES = {
    "size_mib": 8,
    "retention_blocks": 4,
    "bindings": [{"to": "miner", "write": ["results/{uid}/", "open/{uid}"]}],
    "limits": [{"to": role, "kibibytes": 16384} for role in ("miner", "validator")],
}


@dataclass
class Lab:
    """Three validators with their chain, and the stores of other hotkeys."""

    session: Session
    stack: contextlib.ExitStack
    folder: Path
    chain: str
    running: Running

    @property
    def own(self) -> str:
        """The store of a validator of the Network."""
        return next(iter(self.running))

    def connect(self, seed: int) -> str:
        """Offers the store with the rights of a hotkey. Returns its URL."""
        key, url = self.folder / f"{seed}.key", f"unix://{self.folder}/{seed}.sock"
        key.write_text("0x" + f"{seed:02x}" * 32)
        members = json.loads((node_folder(self.own) / "network.json").read_text())["group"]["members"]
        words = [str(SIDECAR), "store", "connect", "--group=judges", f"--hotkey-file={key}", f"--listen={url}"]
        words += [f"--validator={member['hotkey']}@{member['address']}" for member in members]
        background(self.stack, words, self.folder / f"{seed}.log")
        until("socket", Path(url.removeprefix("unix://")).exists)
        return url

    def configure(self, urls: list[str], **changes: object) -> None:
        """Changes the network files of some validators."""
        for url in urls:
            file, new = node_folder(url) / "network.json", node_folder(url) / "network.new"
            new.write_text(json.dumps(json.loads(file.read_text()) | changes))
            new.rename(file)

    def can_i(self, hotkey: str, action: str, key: str) -> subprocess.CompletedProcess[str]:
        """Lets a validator explain a right."""
        socket = node_folder(self.own) / "sidecar.sock"
        return send([str(SIDECAR), "can-i", action, key, f"--as={hotkey}", f"--socket={socket}"])

    def expect(self, what: str, done: subprocess.CompletedProcess[str], text: str, code: int = 0) -> None:
        """Adds the result of a command."""
        self.session.expect(f"upkeep: {what}", done, code, text)

    def expect_equal(self, what: str, found: object, expected: object) -> None:
        """Adds the result of a comparison."""
        self.session.add(f"upkeep: {what}", None if found == expected else f"{found} instead of {expected}")


def send(words: list[str], text: str = "") -> subprocess.CompletedProcess[str]:
    """Runs a command with this input."""
    return subprocess.run(words, input=text, capture_output=True, text=True, check=False, timeout=TIMEOUT_S)  # noqa: S603


def put(url: str, key: str, value: str, lease: str = "0") -> subprocess.CompletedProcess[str]:
    """Writes a key whose name or value is too long for an argument."""
    return send(
        [judges(), "etcdctl", "--endpoints", url, *PATIENT, "txn"], f"\nput {key} {value} --lease={lease}\n\n\n"
    )


def read(url: str, *words: str) -> Any:  # noqa: ANN401
    """The result of a command of etcdctl that must succeed."""
    return json.loads(run([judges(), "etcdctl", "--endpoints", url, *PATIENT, "-w=json", *words], words[0]))


def count(url: str, prefix: str) -> int:
    """Number of keys with a prefix."""
    return int(read(url, "get", prefix, "--prefix", "--keys-only").get("count", 0))


def grant(url: str) -> str:
    """Creates a lease that does not expire during the test."""
    return f"{read(url, 'lease', 'grant', '3600')['ID']:016x}"


def upkeep(session: Session) -> None:
    """Runs all parts on one group."""
    with contextlib.ExitStack() as stack:
        stakes = {**dict.fromkeys([*HOTKEYS.values(), FOREIGN], 5000), MINER: 0}
        chain = stack.enter_context(devchain(stakes, max_uids=len(stakes), immunity_period=0, min_non_immune_uids=0))
        network = {"endpoints": [chain], "minimum_stake": "1000", "store": RULES}
        running = stack.enter_context(validators(settings=network))
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="judges-")))
        lab = Lab(session, stack, folder, chain, running)
        until_leader(running)
        until("the size", lambda: sizes(running) == [8 * MIB] * 3)
        until("the permit", lambda: "another owner" in lab.can_i(FOREIGN, "read", "shared/").stdout)
        miner, foreign = lab.connect(4), lab.connect(5)
        rights(lab, miner, foreign)
        history(lab, miner)
        shares(lab, miner, foreign)
        restore(lab)
        deregistration(lab, miner)
        without_chain(lab, foreign)


def sizes(running: Running) -> list[int]:
    """The size of the store, as each validator reports it."""
    return [status["dbSizeQuota"] for status in statuses(running).values()]


def rights(lab: Lab, miner: str, foreign: str) -> None:
    """Stake gives no right over the keys of others, and the Network's own validators clean up."""
    answer = f"miners/{MINER}/answer"
    lab.expect("own validators write jobs", call(lab.own, "put", "shared/job", "task"), "OK")
    lab.expect("and locks", call(lab.own, "put", "/locks/a", "1"), "OK")
    lab.expect("miners answer", call(miner, "put", answer, "42"), "OK")
    lab.expect("foreign validators read jobs", call(foreign, "get", "shared/job"), "task")
    lab.expect("and write their prefix", call(foreign, "put", f"validators/{FOREIGN}/a", "1"), "OK")
    for words in (("get", answer), ("put", "shared/job", "x"), ("del", "shared/", "--prefix"), ("compaction", "2")):
        lab.expect(f"but cannot {words}", call(foreign, *words), DENIED, 1)
    lab.expect("own validators cannot forge answers", call(lab.own, "put", answer, "0"), DENIED, 1)
    lab.expect("can-i has the rule", lab.can_i(HOTKEYS[1], "delete", answer), "own validators may delete all keys")
    lab.expect("they compact", call(lab.own, "compaction", "2"), "compacted revision 2")
    lab.expect("but leave other validators' keys", call(lab.own, "del", "", "--prefix"), DENIED, 1)
    lab.expect("an administrator deletes all keys", delete_all(lab), "Deleted 4 keys")
    lab.expect("a prefix that matches other UIDs has no effect", call(miner, "put", "open/40", "1"), DENIED, 1)
    log = (node_folder(lab.own) / "log").read_text()
    lab.expect_equal("and the log has the fix", "add `/` after {uid}" in log, expected=True)


def administrator(lab: Lab) -> list[str]:
    """The flags with which the sidecar's commands act as an administrator."""
    return [f"--endpoint={lab.own}", f"--data-dir={node_folder(lab.own)}/data"]


def delete_all(lab: Lab) -> subprocess.CompletedProcess[str]:
    """Deletes all keys as an administrator."""
    return send([str(SIDECAR), "store", "delete", "", "--prefix", "--yes", *administrator(lab)])


def history(lab: Lab, miner: str) -> None:
    """Neither the names of deleted keys nor the keys of an ended lease fill the store."""
    for number in range(9):
        lab.expect("long name", put(miner, f"miners/{MINER}/{number}{'x' * MIB}", "1"), "SUCCESS")
        read(miner, "del", f"miners/{MINER}/", "--prefix")
    lease = grant(lab.own)
    for number in range(8):
        lab.expect("own validators use all space", put(lab.own, f"shared/{number}", "x" * MIB, lease), "SUCCESS")
    lab.expect("the store is full", call(lab.own, "put", "shared/a", "1"), FULL, 1)
    read(lab.own, "lease", "revoke", lease)
    lab.expect("until the lease ends", call(lab.own, "put", "shared/a", "1"), "OK")


def shares(lab: Lab, miner: str, foreign: str) -> None:
    """Quotas that cannot all be reserved share half of the size, which all members take from the log."""
    for url, prefix in ((miner, f"miners/{MINER}/"), (foreign, f"validators/{FOREIGN}/")):
        for number in range(2):
            lab.expect("within the share", put(url, f"{prefix}{number}", "x" * MIB), "SUCCESS")
    more = ("put", f"miners/{MINER}/more", "1")
    lab.expect("beyond the share", call(miner, *more), FULL, 1)
    lab.expect("own validators have space", put(lab.own, "shared/a", "x" * MIB), "SUCCESS")
    lab.configure([until_leader(lab.running)], store=RULES | {"size_mib": 16})
    until("the size of the leader's file", lambda: sizes(lab.running) == [16 * MIB] * 3)
    lab.configure(list(lab.running), store=RULES | {"size_mib": 16})
    lab.expect("the share grows with the size", call(miner, *more), "OK")


def restore(lab: Lab) -> None:
    """Restores a backup while the store has keys, leases and watches."""
    backup, cut, events = lab.folder / "backup.db", lab.folder / "cut.db", lab.folder / "events"
    lab.expect("own validators make backups", call(lab.own, "snapshot", "save", str(backup)), "Snapshot saved")
    cut.write_bytes(backup.read_bytes()[: 2 * MIB])
    saved, lease = count(lab.own, ""), grant(lab.own)
    last = read(lab.own, "put", "shared/new", "later")["header"]["revision"]
    other = list(lab.running)[1]
    words = [judges(), "etcdctl", "--endpoints", other, *PATIENT, "watch", "shared/", "--prefix", f"--rev={last}"]
    background(lab.stack, words, events)
    until("first event", lambda: "later" in events.read_text())

    command = [str(SIDECAR), "snapshot", "restore"]
    of_subnet = [*command, f"--endpoint={lab.own}", f"--data-dir={lab.folder}", "--replace", str(backup)]
    lab.expect("the subnet's code cannot replace the keys", send(of_subnet), "only an administrator", 1)
    command += administrator(lab)
    lab.expect("keys need a flag", send([*command, str(backup)]), "pass `--replace`", 1)
    lab.expect("a file that is cut off", send([*command, "--replace", str(cut)]), "incomplete", 1)
    piped = ["sh", "-c", 'cat "$0" | "$@"', str(cut), *command, "--replace", "-"]
    lab.expect("a stream that is cut off", send(piped), "incomplete", 1)
    lab.expect_equal("nothing has changed", read(other, "get", "shared/new")["header"]["revision"], last)

    lab.expect("restore over keys", send([*command, "--replace", str(backup)]), "restored revision")
    lab.expect_equal("all members have the backup", [count(url, "") for url in lab.running], [saved] * 3)
    until("end of the watch", lambda: "compacted" in events.read_text())
    lab.expect("a resumed watch ends", call(other, "watch", "shared/a", f"--rev={last + 1}"), "compacted", 5)
    delete_all(lab)
    deleted = read(lab.own, "get", "shared/a")["header"]["revision"]
    lab.expect("a store without keys is empty", send([*command, str(backup)]), "restored revision")
    delete_all(lab)
    revision = read(lab.own, "get", "shared/a")["header"]["revision"]
    lab.expect_equal("revisions never repeat", last < deleted < revision, expected=True)
    lab.expect("a lease without keys stays", call(lab.own, "lease", "list"), lease)


def deregistration(lab: Lab, miner: str) -> None:
    """Gives the UID of the miner to another hotkey."""
    lease, result = grant(miner), "results/4/secret"
    read(miner, "put", f"miners/{MINER}/answer", "42")
    written = read(miner, "put", result, "42")["header"]["revision"]
    run([str(DEVCHAIN), "tx", "register", "--netuid=1", f"--hotkey={SUCCESSOR}", f"--url={lab.chain}"], "register")
    until("the new holder", lambda: lab.can_i(SUCCESSOR, "write", result).returncode == 0)
    successor = lab.connect(6)
    lab.expect_equal("the new holder finds no keys", count(successor, "results/4/"), 0)
    lab.expect("and no history", call(successor, "get", result, f"--rev={written}"), "compacted", 1)
    until("end of the keys", lambda: count(lab.own, "miners/") == 0)
    lab.expect_equal("the lease ends with them", lease in call(lab.own, "lease", "list").stdout, expected=False)


def without_chain(lab: Lab, foreign: str) -> None:
    """Restarts all validators without a chain, and with a new denial."""
    end(lab.running)
    rules = RULES | {"deny": [{"to": FOREIGN, "keys": [""]}]}
    lab.configure(list(lab.running), endpoints=["ws://127.0.0.1:1"], store=rules)
    for url in lab.running:
        start_again(lab.running, url)
    until_leader(lab.running)
    until("the denial", lambda: "is denied" in lab.can_i(FOREIGN, "read", "shared/a").stdout)
    lab.expect("the last roles stay", call(lab.own, "put", "shared/a", "1"), "OK")
    until("refusal", lambda: DENIED in call(foreign, "put", f"validators/{FOREIGN}/a", "1").stderr)
