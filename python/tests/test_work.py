"""`mycelium.work` and the examples of `docs/work.md`, with the sidecars of a validator and two miners."""

import threading
from pathlib import Path

import pytest

from mycelium import Keypair
from mycelium.errors import ArgumentError, LeadershipLostError, StoreError
from mycelium.work import start_round, tasks
from mycelium_devchain.subnet import Subnet
from snippets import CLAIM, FIRST_CLAIM, WORK_MINER, WORK_VALIDATOR

EXAMPLES = Path(__file__).parents[1] / "examples"
HOTKEYS = [Keypair.create_from_uri(f"//{number}").ss58_address for number in range(256)]


@pytest.fixture(scope="module")
def small():
    with Subnet(validators=[50_000], miners=2) as subnet:
        yield subnet


@pytest.fixture
def leader(small):
    store = small.validators[0].store
    store.delete(prefix="inbox/")
    with store.leadership("quota") as leader:
        yield leader
    store.delete(prefix="inbox/")


def test_guide_shows_the_examples():
    assert (EXAMPLES / "work_validator.py").read_text() == WORK_VALIDATOR
    assert (EXAMPLES / "work_miner.py").read_text() == WORK_MINER


def test_next_leader_continues_a_round_in_each_phase(small):
    validator, first, second = small.members
    with validator.store.leadership("phases") as leader:
        old = start_round(leader, "phases", {first.hotkey: "old"})
        next(tasks(first.store, "phases")).answer("in time")
    with pytest.raises(LeadershipLostError):
        old.collect(timeout=0)

    new = {first.hotkey: "new", second.hotkey: "new"}
    with validator.store.leadership("phases") as leader:
        round_ = start_round(leader, "phases", new)
        assert (round_.number, round_.tasks) == (1, {first.hotkey: b"old", second.hotkey: b"new"})
        late = next(tasks(second.store, "phases"))
        assert round_.collect(timeout=0.1) == {first.hotkey: b"in time"}
        late.answer("late")
    with validator.store.leadership("phases") as leader:
        round_ = start_round(leader, "phases", new)
        assert round_.collect(timeout=600) == {first.hotkey: b"in time"}
        changed = f"miners/{first.hotkey}/phases"
        first.store.put(changed, first.store.get(changed) + b", but changed")
        assert round_.collect(timeout=600) == {}
        round_.finish()
        round_ = start_round(leader, "phases", new)
        assert (round_.number, round_.collect(timeout=0)) == (2, {})


def test_repeated_answer_does_not_void_the_first(small):
    validator, miner, _ = small.members
    with validator.store.leadership("repeated") as leader:
        round_ = start_round(leader, "repeated", {miner.hotkey: b"\n\xff"})
        task = next(tasks(miner.store, "repeated"))
        with pytest.raises(StoreError, match=r"data: .* 65536 bytes.*`mycelium.downloads.link`"):
            task.answer(bytes(65536))
        task.answer(task.data)
        assert round_.collect(timeout=600) == {miner.hotkey: b"\n\xff"}
        task.answer("again")
        assert round_.collect(timeout=600) == {miner.hotkey: b"\n\xff"}


def test_answers_to_overlapping_rounds_do_not_displace_the_current_one(small):
    validator, miner, _ = small.members
    with validator.store.leadership("overlap") as leader:
        received = []
        for _ in range(3):
            round_ = start_round(leader, "overlap", {miner.hotkey: ""})
            received.append(next(tasks(miner.store, "overlap")))
            if len(received) < 3:
                round_.finish()
        for number in (0, 2, 1):
            received[number].answer(str(number))
        assert round_.collect(timeout=600) == {miner.hotkey: b"2"}


def test_finished_round_stays_finished_and_its_tasks_are_skipped(small):
    validator, miner, _ = small.members
    with validator.store.leadership("finished") as leader:
        old = start_round(leader, "finished", {miner.hotkey: "old"})
        old.finish()
        assert old.collect(timeout=0) == {}
        later = threading.Timer(0.5, start_round, [leader, "finished", {miner.hotkey: "new"}])
        later.start()
        assert next(tasks(miner.store, "finished")).data == b"new"
        later.join()
        with pytest.raises(StoreError, match="round 1 has been changed"):
            old.finish()


def test_answers_are_collected_although_a_long_read_is_compacted(small, monkeypatch):
    validator, miner, _ = small.members
    read = validator.store.range

    def compacted(prefix, **options):
        if prefix == "miners/" and not options:
            raise StoreError("compacted", kind="compacted")
        return read(prefix, **options)

    monkeypatch.setattr(validator.store, "range", compacted)
    with validator.store.leadership("compacted") as leader:
        round_ = start_round(leader, "compacted", {miner.hotkey: ""})
        next(tasks(miner.store, "compacted")).answer("1")
        assert round_.collect(timeout=600) == {miner.hotkey: b"1"}


@pytest.mark.slow
def test_outage_does_not_use_up_the_time_of_the_miners(small):
    validator, miner, _ = small.members
    with validator.store.leadership("outage", ttl=2) as leader:
        round_ = start_round(leader, "outage", {miner.hotkey: ""})
        threading.Timer(0.5, validator.pause).start()
        resuming = threading.Timer(6, validator.resume)
        resuming.start()
        with pytest.raises(StoreError):
            round_.collect(timeout=5)
        resuming.join()
    assert b"open" in validator.store.get("shared/rounds/outage")


def test_many_and_large_tasks_are_sent(small):
    (validator,) = small.validators
    with validator.store.leadership("large") as leader:
        start_round(leader, "large", {hotkey: bytes(14_000 if at < 126 else 1) for at, hotkey in enumerate(HOTKEYS)})
        assert len(start_round(leader, "large", {}).tasks) == 256
        with pytest.raises(ArgumentError, match="name: `a/b`"):
            start_round(leader, "a/b", {})
        with pytest.raises(ArgumentError, match="a task for each hotkey"):
            start_round(leader, "large", {3: ""})
    validator.store.delete(prefix="inbox/")


def test_tasks_of_changing_miners_do_not_pile_up(small, leader):
    start_round(leader, "other", {HOTKEYS[0]: "stays"})
    for first in range(0, 250, 50):
        start_round(leader, "sample", dict.fromkeys(HOTKEYS[first : first + 50], bytes(30_000))).finish()
        assert small.validators[0].store.count("inbox/") == 51


def test_round_that_fits_is_not_blocked_by_the_previous_one(leader):
    for shortest in (0, 4, 0):
        sizes = {hotkey: bytes(10 if at == shortest else 1_000_000) for at, hotkey in enumerate(HOTKEYS[:5])}
        round_ = start_round(leader, "shift", sizes)
        assert round_.tasks == sizes
        round_.finish()


def test_round_beyond_the_quota_is_withdrawn(small, leader):
    with pytest.raises(StoreError, match=r"tasks: .* 256 tasks have 7680000 bytes.*`store.limits`") as refused:
        start_round(leader, "withdrawn", dict.fromkeys(HOTKEYS, bytes(30_000)))
    assert refused.value.kind == "quota"
    assert small.validators[0].store.count("inbox/") == 0
    smaller = dict.fromkeys(HOTKEYS, bytes(10_000))
    assert start_round(leader, "withdrawn", smaller).tasks == smaller


@pytest.mark.parametrize("task", [bytes(2**20 + 1), {"nodes": list(range(10_000))}], ids=["too large", "not bytes"])
def test_invalid_task_opens_no_round(small, leader, task):
    with pytest.raises(ArgumentError, match=HOTKEYS[1]) as refused:
        start_round(leader, "invalid", {HOTKEYS[0]: "", HOTKEYS[1]: task})
    assert len(str(refused.value)) < 300
    assert small.validators[0].store.get("shared/rounds/invalid") is None


def test_continued_round_keeps_the_order_of_its_tasks(leader):
    for _ in range(2):
        assert list(start_round(leader, "order", dict.fromkeys(HOTKEYS[:9], "")).tasks) == HOTKEYS[:9]


def test_miner_warns_once_while_it_cannot_read_its_inbox(small, leader, monkeypatch, caplog):
    miner = small.miners[0]
    start_round(leader, "waiting", {miner.hotkey: "task"})
    read, refusals = miner.store.transaction, [StoreError("not registered", kind="denied")] * 3

    def refuse_at_first(**options):
        if refusals:
            raise refusals.pop()
        return read(**options)

    monkeypatch.setattr(miner.store, "transaction", refuse_at_first)
    assert next(tasks(miner.store, "waiting")).data == b"task"
    assert caplog.text.count("not registered") == 1


def test_validator_with_a_full_quota_leads_and_cleans_up(small):
    store = small.validators[0].store
    number = 0
    for size in (2**20, 2**16, 2**12, 2**8, 0):
        with pytest.raises(StoreError, match="limit"):  # noqa: PT012
            while True:
                store.put(f"shared/full/{(number := number + 1)}", bytes(size))
    with store.leadership("full", timeout=0) as leader:
        assert leader.delete(prefix="shared/full/") > 3


def test_first_claim_wins(small, monkeypatch, capsys):
    validator, first, second = small.members
    for member, code in [(second, CLAIM), (first, CLAIM), (second, CLAIM), (validator, FIRST_CLAIM)]:
        monkeypatch.setenv("MYCELIUM_SOCKET", str(member.socket))
        exec(code, {})  # noqa: S102
    assert capsys.readouterr().out == f"{second.hotkey}\n"


@pytest.mark.slow
def test_example_pays_the_miner_that_works(small):
    validator, honest, _ = small.members
    programs = [
        honest.run(EXAMPLES / "work_miner.py", PORT=honest.port),
        validator.run(EXAMPLES / "work_validator.py", ROUND_S=1, PAUSE_S=0),
    ]
    small.chain.make_blocks(100)
    weights = small.wait_for(lambda: small.weights(validator), "the weights")
    assert weights == {honest: 1.0}
    for program in programs:
        program.stop()
