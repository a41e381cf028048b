"""Rounds of work: the leading validator gives each miner a private task, and collects the answers that came in time.

A round uses these keys. The next round replaces them, and deletes the tasks of miners that get no new one.

| Key | Written by | Value |
|---|---|---|
| `shared/rounds/NAME` | The leader | JSON with the round's `number`, a random `id`, and its `phase` |
| `inbox/HOTKEY/NAME` | The leader | The round's `id`, a line feed, and the task |
| `miners/HOTKEY/NAME` | The miner | The round's `id`, a line feed, and the answer |

The `phase` is `open`, then `closed`, then `finished`. An answer counts if it was last changed before the write that
closed the round.
"""

import logging
import re
import secrets
import time
from collections.abc import Iterator, Mapping
from typing import Literal

from pydantic import BaseModel, ValidationError

from mycelium import _arguments
from mycelium.errors import ArgumentError, LeadershipLostError, SidecarError, StoreError
from mycelium.locks import _OPERATIONS_MAX, Leader
from mycelium.store import Compare, Delete, Entries, Entry, Get, Put, Store, _bytes

__all__ = ["Round", "Task", "start_round", "tasks"]

_log = logging.getLogger(__name__)

_RECORD = "shared/rounds/{}"

# The limit for the tasks of one request, and so for a single task. A request can have 1.5 MiB.
_BATCH_BYTES = 1024 * 1024
# Seconds between two checks of the leadership while the leader waits for answers.
_CHECK_SECONDS = 1.0
# Seconds between a miner's attempts while the store is unavailable.
_RETRY_SECONDS = 0.5

_Phase = Literal["open", "closed", "finished"]


class _Record(BaseModel):
    number: int
    id: str
    phase: _Phase


class Round:
    """A result of `start_round`. Its methods raise `StoreError` if the leadership or the store is lost."""

    number: int
    """Number of the round, from 1."""
    tasks: dict[str, bytes]
    """The task of each miner, by hotkey. If the round was continued, these are the tasks that the miners received."""

    def __init__(self, leader: Leader, name: str, number: int, round_id: str) -> None:
        self.number = number
        self.tasks = {}
        self._leader = leader
        self._store = leader._claim.store
        self._name = name
        self._id = round_id
        self._header = f"{round_id}\n".encode()
        self._closed_at: int | None = None
        # The revision of the round's record, as this object has last read or written it.
        self._revision = 0

    def collect(self, timeout: float) -> dict[str, bytes]:
        """Wait up to `timeout` seconds for all miners, close the round, and return the answers by hotkey.

        An answer is left out if it was written or changed after the close, or if its miner has not signed it.
        """
        deadline = time.monotonic() + _arguments.seconds("timeout", timeout, allow_zero=True)
        miners = {f"miners/{hotkey}/{self._name}".encode(): hotkey for hotkey in self.tasks}
        if self._closed_at is None:
            self._wait(set(miners), deadline)
            self._closed_at = self._record("closed")

        entries = self._read_answers(set(miners))
        signed = {(author.key, author.revision): author.hotkey for author in self._store.authors("miners/")}
        answers = {}
        for entry in entries:
            hotkey = miners[entry.key]
            if entry.revision < self._closed_at and signed.get((entry.key, entry.revision)) == hotkey:
                answers[hotkey] = entry.value.removeprefix(self._header)
        return answers

    def finish(self) -> None:
        """Record that the answers have been scored. Until then, `start_round` returns this round again."""
        revision = self._record("finished")
        self._closed_at = self._closed_at or revision

    def _record(self, phase: _Phase) -> int:
        record = _Record(number=self.number, id=self._id, phase=phase)
        key = _RECORD.format(self._name)
        is_current = Compare(key, "revision", "==", self._revision)
        result = self._leader.transaction(when=[is_current], then=[Put(key, record.model_dump_json())])
        if not result:
            raise StoreError(f"round {self.number} has been changed or replaced: call `start_round` again")
        self._revision = result.revision
        return result.revision

    def _read_inboxes(self) -> dict[str, bytes]:
        """Return the value that each inbox has under this name, from this round or an earlier one."""
        values = {}
        for entry in self._store.range("inbox/"):
            hotkey, _, name = entry.key.removeprefix(b"inbox/").decode(errors="replace").partition("/")
            if name == self._name:
                values[hotkey] = entry.value
        return values

    def _send(self, tasks: Mapping[str, bytes]) -> None:
        """Give their tasks to the miners that have none in this round. A closed round gets no more tasks."""
        stored = self._read_inboxes()
        sent = {hotkey: value for hotkey, value in stored.items() if value.startswith(self._header)}
        is_open = self._closed_at is None
        wanted = {hotkey: self._header + task for hotkey, task in tasks.items() if is_open or hotkey in sent} | sent
        self.tasks = {hotkey: value.removeprefix(self._header) for hotkey, value in wanted.items()}
        try:
            self._change_inboxes(stored, wanted)
        except StoreError as error:
            if error.kind != "quota":
                raise
            # Otherwise, the next round would continue this one, with the tasks that have filled the quota.
            self._change_inboxes(self._read_inboxes(), {})
            self.finish()
            raise StoreError(
                f"tasks: round {self.number} was withdrawn, because its {len(tasks)} tasks have "
                f"{sum(map(len, tasks.values()))} bytes and do not fit: make them smaller, or raise the validators' "
                f"quota in the Network's `store.limits` ({error})",
                kind="quota",
            ) from None

    def _change_inboxes(self, stored: Mapping[str, bytes], wanted: Mapping[str, bytes]) -> None:
        """Replace the `stored` values with the `wanted` ones. The changes that free space come first."""
        changed = [hotkey for hotkey in {**wanted, **stored} if stored.get(hotkey) != wanted.get(hotkey)]
        changed.sort(key=lambda hotkey: len(wanted.get(hotkey, b"")) - len(stored.get(hotkey, b"")))
        batch: list[Put | Delete] = []
        size = 0
        for hotkey in changed:
            key, value = f"inbox/{hotkey}/{self._name}", wanted.get(hotkey, b"")
            if len(batch) == _OPERATIONS_MAX or (batch and size + len(value) > _BATCH_BYTES):
                self._leader.transaction(then=batch)
                batch, size = [], 0
            batch.append(Put(key, value) if hotkey in wanted else Delete(key))
            size += len(value)
        if batch:
            self._leader.transaction(then=batch)

    def _read_answers(self, keys: set[bytes]) -> Entries:
        """Return the entries of those keys that have an answer to this round."""
        try:
            entries = self._store.range("miners/")
        except StoreError as error:
            # A large range is read in pages of one revision, which miners can have compacted.
            if error.kind != "compacted":
                raise
            entries = self._store.range("miners/", limit=1, keys_only=True)
            entries[:] = filter(None, map(self._store.entry, keys))
        entries[:] = [entry for entry in entries if entry.key in keys and entry.value.startswith(self._header)]
        return entries

    def _wait(self, awaited: set[bytes], deadline: float) -> None:
        """Wait until all these keys have an answer, or until the deadline."""
        # Every answer is newer than the record, so the miners' keys only have to be read after a compaction.
        revision: int | None = self._revision
        while awaited and (seconds := deadline - time.monotonic()) > 0:
            if revision is None:
                answers = self._read_answers(awaited)
                awaited -= {entry.key for entry in answers}
                revision = answers.revision
                continue
            revision = self._watch(awaited, revision, min(seconds, _CHECK_SECONDS))
            # An outage must not use up the miners' time. Whoever continues the round gives it to them again.
            if not self._leader.active:
                raise LeadershipLostError(
                    f"this process may have lost the leadership during round {self.number}: leave the `with` block, "
                    "and continue the round in a new one"
                )

    def _watch(self, awaited: set[bytes], revision: int, seconds: float) -> int | None:
        """Remove the keys that get an answer. Return the revision to continue after, or `None` after a compaction."""
        try:
            with self._store.watch(prefix="miners/", after=revision, deadline=seconds) as events:
                for event in events:
                    # The watch can end between two changes of one revision.
                    revision = event.revision - 1
                    if event.value and event.value.startswith(self._header):
                        awaited.discard(event.key)
                    if not awaited:
                        break
        except StoreError as error:
            if error.kind != "compacted":
                raise
            return None
        return revision


def start_round(leader: Leader, name: str, tasks: Mapping[str, bytes | str]) -> Round:
    """Put a task into each miner's inbox, or continue the round that an earlier leader has not finished.

    A miner that already has a task in the continued round keeps it, so score the answers against `Round.tasks`.

    Args:
        leader: What the `with` block of `Store.leadership` has received.
        name: The kind of work, in letters, digits, `.`, `-` and `_`. Miners pass the same name to `tasks`.
        tasks: The task of each miner, by hotkey. Each can have 1 MiB, and all must fit into the validator's quota.

    Raises:
        StoreError: The leadership or the store is lost, or the tasks exceed the quota. A round that exceeds it is
            withdrawn, so the next call starts a new one.

    """
    if not isinstance(leader, Leader):
        raise ArgumentError(f"leader: `{leader!r}` is not a `Leader`: use `with store.leadership(name) as leader:`")
    if not isinstance(tasks, Mapping) or not all(isinstance(hotkey, str) for hotkey in tasks):
        raise ArgumentError(f"tasks: `{tasks!r:.100}` is invalid: use a dict with a task for each hotkey")
    new = {_arguments.address("tasks", hotkey): _checked_task(hotkey, task) for hotkey, task in tasks.items()}
    key = _RECORD.format(_checked(name))
    entry = leader._claim.store.entry(key)
    try:
        last = _Record.model_validate_json(entry.value) if entry else _Record(number=0, id="", phase="finished")
    except ValidationError:
        raise ArgumentError(f"name: `{name}` needs the key `{key}`, which has other data: use another name") from None
    is_new = last.phase == "finished"
    round_ = Round(leader, name, last.number + is_new, secrets.token_hex(8) if is_new else last.id)
    round_._revision = entry.revision if entry else 0
    if is_new:
        round_._record("open")
    if last.phase == "closed":
        round_._closed_at = round_._revision
    round_._send(new)
    return round_


class Task:
    """A task that `tasks` has found in this miner's inbox."""

    data: bytes
    """The task, as the validator has written it."""

    def __init__(self, store: Store, task: Entry, answer_key: str, answer_revision: int) -> None:
        round_id, _, self.data = task.value.partition(b"\n")
        self._store = store
        self._header = round_id + b"\n"
        self._inbox = task.key
        self._key = answer_key
        self._revision = answer_revision

    def answer(self, data: bytes | str) -> None:
        """Write the answer, and wait for the store if it is unavailable. Only the first answer to a task is written.

        Raises:
            StoreError: The store refused the answer, for example because it exceeds the quota (default: 64 KiB).

        """
        answer = _bytes("data", data)
        put = Put(self._key, self._header + answer)
        while True:
            try:
                if self._write(put):
                    return
            except StoreError as error:  # noqa: PERF203
                if error.kind == "quota":
                    raise StoreError(
                        f"data: an answer of {len(answer)} bytes does not fit: answer with `mycelium.downloads.link` "
                        f"instead, or delete other keys of this miner ({error})",
                        kind="quota",
                    ) from None
                if error.kind not in ("unavailable", "timeout", "rate_limited"):
                    raise
                _log.warning("cannot answer yet: %s", error)
                time.sleep(_RETRY_SECONDS)

    def _write(self, put: Put) -> bool:
        """Try to write the answer. Return false if its key has changed, and the task is still waiting for an answer."""
        # Without this condition, a repeated write could arrive after the close, and void an answer that was in time.
        is_unchanged = Compare(self._key, "revision", "==", self._revision)
        result = self._store.transaction(when=[is_unchanged], then=[put], otherwise=[Get(self._inbox), Get(self._key)])
        if result:
            return True
        is_current, is_answered = (any(one.value.startswith(self._header) for one in read) for read in result.entries)
        if is_answered or not is_current:
            return True
        self._revision = max((entry.revision for entry in result.entries[1]), default=0)
        return False


def tasks(store: Store, name: str) -> Iterator[Task]:
    """Iterate over this miner's tasks as they arrive, and skip those whose round has already closed.

    The iteration never ends. While the store is unavailable or refuses the hotkey, it logs a warning and waits.
    """
    if not isinstance(store, Store):
        raise ArgumentError(f"store: `{store!r}` is not a store: use `mycelium.store.Store()`")
    return _follow_inbox(store, _checked(name))


def _follow_inbox(store: Store, name: str) -> Iterator[Task]:
    hotkey = None
    last_revision = 0
    last_error = None
    while True:
        try:
            hotkey = hotkey or store._sidecar().status().hotkey
            inbox, answer_key = f"inbox/{hotkey}/{name}", f"miners/{hotkey}/{name}"
            result = store.transaction(then=[Get(inbox), Get(answer_key), Get(_RECORD.format(name))])
            last_error = None
            found, answers, records = result.entries
            if not found or not records or found[0].revision == last_revision:
                with store.watch(inbox, after=result.revision) as events:
                    next(events, None)
                continue
        except (SidecarError, StoreError) as error:
            if str(error) != last_error:
                _log.warning("cannot read the inbox: %s", error)
            last_error = str(error)
            time.sleep(_RETRY_SECONDS)
            continue
        last_revision = found[0].revision
        task = Task(store, found[0], answer_key, answers[0].revision if answers else 0)
        # The record changes when the round closes, and this miner may have answered before it was restarted.
        is_open = records[0].revision < found[0].revision
        if is_open and not (answers and answers[0].value.startswith(task._header)):
            yield task


def _checked_task(hotkey: str, task: bytes | str) -> bytes:
    field = f"tasks[{hotkey!r}]"
    encoded = _bytes(field, task)
    if len(encoded) > _BATCH_BYTES:
        raise ArgumentError(
            f"{field}: the task has {len(encoded)} bytes, and the limit is {_BATCH_BYTES}: "
            "send a `mycelium.downloads.link` instead"
        )
    return encoded


def _checked(name: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9._-]+", _arguments.text("name", name)):
        raise ArgumentError(f"name: `{name}` is invalid: use letters, digits, `.`, `-` and `_`")
    return name
