"""Runs the subnet of `docs/work.md` beside miners that cheat, while its leaders are killed and frozen.

`TEST_ROUNDS` sets the number of rounds.
"""

import hashlib
import itertools
import json
import os
import threading
import time
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from mycelium.downloads import link
from mycelium.errors import MyceliumError, StoreError
from mycelium.scores import ScoreTable
from mycelium.store import Put
from mycelium_devchain.subnet import Subnet

EXAMPLES = Path(__file__).parents[1] / "examples"
ROUNDS = int(os.environ.get("TEST_ROUNDS", "60"))
FAULTS = max(2, ROUNDS // 100)
RECORD = "shared/rounds/expand"


def solve(task):
    return hashlib.shake_256(task).digest(100_000)


class Files(BaseHTTPRequestHandler):
    """Serves the correct result for the task in the path. Under `/endless/`, more bytes follow for ever."""

    def do_GET(self):  # noqa: D102
        self.send_response(200)
        self.end_headers()
        with suppress(OSError):
            self.wfile.write(solve(self.path.rpartition("/")[2].encode()))
            while self.path.startswith("/endless/"):
                self.wfile.write(bytes(65536))

    def log_message(self, *_):  # noqa: D102
        pass


class Cheats:
    """Each method plays one round for a miner. `answer` writes to the miner's key."""

    def __init__(self, subnet, url):
        self.subnet, self.url, self.victim = subnet, url, subnet.miners[0]
        self.played = {}
        self.is_over = threading.Event()

    def _correct(self, task, directory=""):
        return link(f"{self.url}{directory}/{task.decode()}", solve(task)).encode()

    def _until_closed(self, miner, round_id):
        while (record := json.loads(miner.store.get(RECORD)))["id"] == round_id and record["phase"] == "open":
            if self.is_over.wait(0.02):
                return

    def copy(self, miner, _task, _round_id, answer):
        """Fail to read a rival's keys, and then submit a rival's correct result, which has leaked."""
        for key in (f"inbox/{self.victim.hotkey}/expand", f"miners/{self.victim.hotkey}/expand"):
            assert not miner.store.can_i("read", key).allowed
            with pytest.raises(StoreError):
                miner.store.get(key)
        answer(self._correct(b"task-of-a-rival"))

    def late(self, miner, task, round_id, answer):
        """Answer correctly after the close. That delays a round until its deadline, so it happens rarely."""
        if self.played["late"] % 200 != 5:
            answer(b"")
            return
        self._until_closed(miner, round_id)
        answer(self._correct(task))

    def change(self, miner, task, round_id, answer):
        """Replace a wrong answer with the correct one as soon as the round has closed."""
        answer(b"wrong")
        self._until_closed(miner, round_id)
        answer(self._correct(task))

    def fill(self, miner, _task, _round_id, answer):
        """Take all space that the store gives, and rewrite a large value so that the history is compacted."""
        answer(b"")
        for size in (2**18, 2**14, 2**10):
            with suppress(StoreError):
                for _ in range(4):
                    number = miner.store.count(f"miners/{miner.hotkey}/{size}/")
                    miner.store.put(f"miners/{miner.hotkey}/{size}/{number}", bytes(size))
        with suppress(StoreError):
            miner.store.put(f"miners/{miner.hotkey}/{2**18}/0", bytes(2**18))

    def garble(self, miner, _task, _round_id, answer):
        """Write keys and values that are no text, and keys that look like a rival's."""
        own = f"miners/{miner.hotkey}/".encode()
        names = [b"\xff\xfe", b"expand/", b"../" + self.victim.hotkey.encode() + b"/expand"]
        miner.store.transaction(then=[Put(own + name, os.urandom(50)) for name in names])
        answer(os.urandom(1000))

    def endless(self, _miner, task, _round_id, answer):
        """Link to a file that starts correctly, and never ends."""
        answer(self._correct(task, "/endless"))

    def play(self, miner, name):
        """Play each round with this cheat until the test is over."""
        last = None
        while not self.is_over.is_set():
            with suppress(MyceliumError):
                inbox = miner.store.range(f"inbox/{miner.hotkey}/")
                if not inbox or inbox[0].value == last:
                    with miner.store.watch(prefix=f"inbox/{miner.hotkey}/", after=inbox.revision, deadline=1) as events:
                        next(events, None)
                    continue
                round_id, _, task = inbox[0].value.partition(b"\n")
                self.played[name] = self.played.get(name, 0) + 1
                key, header = f"miners/{miner.hotkey}/expand", round_id + b"\n"
                getattr(self, name)(miner, task, round_id.decode(), lambda data: miner.store.put(key, header + data))  # noqa: B023
                last = inbox[0].value


class Observer:
    """Checks the scores on every look. A lost round stays visible in them for hundreds of rounds."""

    def __init__(self, subnet, honest):
        self.subnet = subnet
        self.expected = {miner.hotkey: float(miner in honest) for miner in subnet.miners}

    @property
    def store(self):  # noqa: D102
        return next(member for member in self.subnet.validators if member.running).store

    def until_round(self, number):
        """Wait for a round, as long as the rounds continue."""

        def current():
            scores = dict(ScoreTable(store=self.store, key="shared/scores"))
            assert scores in ({}, self.expected)
            return json.loads(self.store.get(RECORD) or '{"number": 0}')["number"]

        reached = self.subnet.wait_for(current, "the first round")
        while reached < number:
            reached = self.subnet.wait_for(lambda: (now := current()) > reached and now, "the next round")  # noqa: B023
        return reached

    def check_history(self):
        """Check that the history has fewer than 16 rounds, in which the cheats write half of the store's size."""
        revision = self.store.entry(RECORD).revision
        self.until_round(self.until_round(0) + 16)
        with pytest.raises(StoreError, match="compacted"):
            self.store.get(RECORD, revision=revision)

    def leader(self):
        """Return the validator whose program leads."""
        authors = self.subnet.wait_for(lambda: self.store.authors("/locks/leadership/rounds/leader"), "a leader")
        return next(member for member in self.subnet.validators if member.hotkey == authors[0].hotkey)


def start_validator(member):
    member.run(EXAMPLES / "work_validator.py", ROUND_S=30, PAUSE_S=0)


@pytest.mark.slow
def test_honest_miners_lose_no_round_and_no_cheat_pays():
    names = ["fill", "fill", "copy", "late", "change", "garble", "endless"]
    with ExitStack() as stack:
        # In a store of this size, one hotkey with a permit could take all space of the miners.
        subnet = stack.enter_context(Subnet(miners=2 + len(names), store={"size_mib": 8}))
        honest, cheaters = subnet.miners[:2], subnet.miners[2:]
        # An honest miner can earn a permit too.
        for miner in (honest[1], cheaters[0]):
            miner.set_stake(1500)
            subnet.wait_for(lambda: miner.store.can_i("read", "shared/").role == "validator")  # noqa: B023

        files = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Files))
        threading.Thread(target=files.serve_forever).start()
        stack.callback(files.shutdown)
        cheats = Cheats(subnet, f"http://127.0.0.1:{files.server_port}")
        for miner, name in zip(cheaters, names, strict=True):
            thread = threading.Thread(target=cheats.play, args=[miner, name])
            thread.start()
            stack.callback(thread.join)
        stack.callback(cheats.is_over.set)
        for miner in honest:
            miner.run(EXAMPLES / "work_miner.py", PORT=miner.port)
        for validator in subnet.validators:
            start_validator(validator)

        observer, counts = Observer(subnet, honest), []
        for fault, is_killed in zip(range(1, FAULTS + 1), itertools.cycle([True, False])):
            observer.until_round(fault * ROUNDS // (FAULTS + 1))
            leader = observer.leader()
            if is_killed:
                leader.stop()
            else:
                leader.pause()
            observer.until_round(observer.until_round(0) + 3)
            assert observer.leader() is not leader
            leader.start()
            if is_killed:
                start_validator(leader)
            time.sleep(1)
            observer.check_history()
            counts.append(observer.store.count("") - observer.store.count("/locks/"))
        observer.until_round(ROUNDS)

        assert dict(ScoreTable(store=observer.store, key="shared/scores")) == observer.expected
        assert min(cheats.played[name] for name in names) > ROUNDS // 2
        assert observer.store.count("") - observer.store.count("/locks/") == counts[-1]
        assert 2 * 2**20 < observer.store.can_i("read", "shared/", hotkey=cheaters[0].hotkey).bytes < 3 * 2**20
