"""Elections among the validators of a real group, with the code of the guide "Leader election"."""

import itertools
import os
import random
import re
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial

import pytest

from mycelium import Keypair
from mycelium.errors import LeadershipLostError, StoreConnectionError, StoreError
from mycelium_devchain.subnet import Member, Process, Subnet
from processes import DEADLINE_S
from snippets import ELECTION, LEAD, LOCK, ROOT

TTL = 3
# The guide's code, with shorter times.
FAST_LEAD = LEAD.replace('("jobs")', f'("jobs", ttl={TTL})').replace("sleep(1)", "sleep(0.1)")
KEYS = "/locks/leadership/jobs/"


def run_leader_code(validator: Member) -> Process:
    return validator.run(sys.executable, "-c", FAST_LEAD)


def wait_for_jobs(subnet: Subnet, observer: Member, *authors: Member) -> None:
    """Wait until one of these validators has handed out new jobs."""
    start = subnet.wait_for(lambda: int(observer.store.get("shared/last-job") or 0) + 3)

    def has_continued() -> bool:
        last = observer.store.author("shared/last-job")
        return int(last.value) >= start and last.hotkey in [author.hotkey for author in authors]

    subnet.wait_for(has_continued, f"jobs from {authors}")


def test_guide_quotes_the_example_network() -> None:
    (tiers,) = re.findall(r"```yaml\n(  tiers:.*?)```", ELECTION, re.DOTALL)
    assert tiers in (ROOT / "crds/examples/network.yaml").read_text()


def test_best_waiting_validator_leads_and_never_interrupts() -> None:
    with Subnet(miners=0, tiers={"gold": 40_000, "silver": 10_000}) as subnet:
        gold, silver, bronze = subnet.validators
        subnet.wait_for(lambda: [one.tier for one in bronze.sidecar.consensus().members] == ["gold", "silver", None])
        with bronze.store.leadership("jobs") as leader:
            assert not leader.outranked
            run_leader_code(silver)
            subnet.wait_for(lambda: leader.outranked, "a better candidate")
            best = run_leader_code(gold)
            subnet.wait_for(lambda: len(bronze.store.range(KEYS + "candidates/")) == 3)
            leader.put("shared/last-job", "1000")
        wait_for_jobs(subnet, bronze, gold)
        # The highest tier was the last to arrive, but the first to lead.
        assert bronze.store.author("shared/jobs/1001").hotkey == gold.hotkey

        best.stop()
        wait_for_jobs(subnet, bronze, silver)
        run_leader_code(gold)
        wait_for_jobs(subnet, bronze, gold)
        gold.run(sys.executable, "-c", LOCK)
        assert subnet.wait_for(lambda: bronze.store.get("shared/rounds")) == b"1"


def test_miner_with_a_permit_needs_the_binding_of_the_guide() -> None:
    (granted,) = re.findall(r"write: \[(.*)\]", ELECTION)
    partner = Keypair.create_from_uri("//miner-2").ss58_address
    # Even a Network that lets every validator write the jobs does not give miners the election.
    bindings = [{"to": "validator", "write": ["shared/"]}, {"to": partner, "write": granted.split(", ")}]
    with Subnet(validators=[5_000], miners=2, store={"bindings": bindings}) as subnet:
        validator, miner, trusted = subnet.members
        miner.set_stake(50_000)
        subnet.wait_for(lambda: miner.store.can_i("read", "shared/").role == "validator")
        attempts: list[Callable[[], object]] = [
            miner.store.leadership("jobs").__enter__,
            miner.store.lock("/locks/scoring").__enter__,
            partial(miner.store.put, KEYS + "leader", ""),
            partial(miner.store.delete, prefix=KEYS),
        ]
        for attempt in attempts:
            with pytest.raises(StoreError, match="permission denied") as raised:
                attempt()
            assert raised.value.kind == "denied"

        # A hotkey outside the group has no rank, so it leads only while no member is waiting.
        run_leader_code(trusted)
        wait_for_jobs(subnet, validator, trusted)
        run_leader_code(validator)
        wait_for_jobs(subnet, validator, validator)


@pytest.mark.slow
def test_nobody_leads_without_a_majority() -> None:
    with Subnet(miners=0) as subnet, ThreadPoolExecutor(1) as pool:
        first, second, third = subnet.validators

        def wait_and_write() -> None:
            with first.store.leadership("jobs", ttl=TTL, timeout=DEADLINE_S) as successor:
                successor.put("shared/job", "successor")

        with second.store.leadership("jobs", ttl=TTL) as leader:
            waiting = pool.submit(wait_and_write)
            subnet.wait_for(lambda: leader.outranked)
            second.pause()
            third.pause()
            subnet.wait_for(lambda: not leader.active)
            with pytest.raises(StoreConnectionError), first.store.leadership("other", timeout=TTL):
                pass
            assert not waiting.done()
            third.resume()
            waiting.result()
            second.resume()
            subnet.wait_for(lambda: second.store.get("shared/job"))
            with pytest.raises(LeadershipLostError):
                leader.put("shared/job", "former leader")
        assert first.store.get("shared/job") == b"successor"


class Faults:
    """Faults that each affect one validator, and end after the others have continued or after a random time."""

    def __init__(self, subnet: Subnet, rng: random.Random) -> None:
        self.subnet = subnet
        self.rng = rng
        self.code = {validator: run_leader_code(validator) for validator in subnet.validators}

    def wait(self, victim: Member) -> None:
        """Let the fault last."""
        others = [validator for validator in self.subnet.validators if validator is not victim]
        if self.rng.random() < 0.25:
            time.sleep(self.rng.uniform(0, 2 * TTL))
        else:
            wait_for_jobs(self.subnet, others[0], *others)

    def kill_code(self, victim: Member) -> None:
        """The sidecar continues, so Raft does not notice."""
        self.code[victim].stop()
        self.wait(victim)
        self.code[victim] = run_leader_code(victim)

    def freeze_code(self, victim: Member) -> None:
        """The code continues afterwards, as if it still led."""
        self.code[victim].pause()
        self.wait(victim)
        self.code[victim].resume()

    def kill_sidecar(self, victim: Member) -> None:
        """The code continues, and reconnects."""
        assert victim._sidecar_process is not None
        victim._sidecar_process.stop()
        self.wait(victim)
        victim.start()

    def freeze_sidecar(self, victim: Member) -> None:
        """The sidecar afterwards passes on the writes that it had received."""
        victim.pause()
        self.wait(victim)
        victim.resume()

    def lose_stake(self, victim: Member) -> None:
        """The hotkey loses its permissions, and returns with another rank."""
        victim.set_stake(500)
        self.wait(victim)
        victim.set_stake(self.rng.choice([2_000, 10_000, 50_000]))


@pytest.mark.slow
def test_jobs_are_numbered_without_gaps_or_repeats_under_faults() -> None:
    rng = random.Random(int(os.environ.get("TEST_SEED", "0")))  # noqa: S311
    with Subnet(miners=0) as subnet:
        validators = subnet.validators
        start = validators[0].store.put("shared/start", "")
        faults = Faults(subnet, rng)
        schedule = 2 * [faults.kill_code, faults.freeze_code, faults.kill_sidecar, faults.freeze_sidecar]
        schedule += 2 * [faults.lose_stake]
        rng.shuffle(schedule)
        for fault in schedule:
            for observer in validators:
                wait_for_jobs(subnet, observer, *validators)
            hotkey = validators[0].store.author("shared/last-job").hotkey
            leader = next(validator for validator in validators if validator.hotkey == hotkey)
            victim = leader if rng.random() < 0.8 else rng.choice(validators)
            print(fault.__name__, victim)
            fault(victim)

        best, second, last = ranking = rng.sample(validators, 3)
        for validator, alpha in zip(ranking, [50_000, 10_000, 2_000], strict=True):
            validator.set_stake(alpha)
        hotkeys = [validator.hotkey for validator in ranking]
        subnet.wait_for(lambda: [member.hotkey for member in last.sidecar.consensus().members] == hotkeys)
        wait_for_jobs(subnet, last, best)
        faults.code[best].stop()
        wait_for_jobs(subnet, last, second)

        count = int(last.store.get("shared/last-job") or 0)
        with last.store.watch(prefix="shared/jobs/", after=start, deadline=DEADLINE_S) as events:
            numbers = (int(event.key.removeprefix(b"shared/jobs/")) for event in events if event.value)
            assert list(itertools.islice(numbers, count)) == list(range(1, count + 1))
