"""Three validators pass the leadership on, and a quiet election costs nothing more over time."""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from group import LEASES_MAX, PREFIX, Group, of_validator
from mycelium import aio
from repetition import TIMEOUT_S

TOKEN = f"{PREFIX}token"


@pytest.fixture(scope="module")
def group():
    with Group(validators=3) as group:
        yield group


def test_tenures_are_released_and_their_fencing_tokens_rise(group, repeat):
    first, *others = (aio.Store(member.directory / "store.sock", timeout=TIMEOUT_S) for member in group.validators)
    first.blocking.put(TOKEN, f"{0:020}")

    def lead_blocking(store):
        with store.leadership("busy", ttl=600, timeout=TIMEOUT_S) as leader:
            assert leader.fencing_token > int(store.get(TOKEN))
            leader.put(TOKEN, f"{leader.fencing_token:020}")

    async def lead_in_asyncio(store):
        async with store.leadership("busy", ttl=600, timeout=TIMEOUT_S) as leader:
            assert leader.fencing_token > int(await store.get(TOKEN))
            await leader.put(TOKEN, f"{leader.fencing_token:020}")

    async def each_leads_once(_):
        blocking = asyncio.wrap_future(thread.submit(lead_blocking, first.blocking))
        await asyncio.gather(blocking, *map(lead_in_asyncio, others))

    with ThreadPoolExecutor(1) as thread:
        repeat(each_leads_once, group.meters(), times=10 * LEASES_MAX, short=10, margins=group.write_margins())


def test_quiet_leader_and_candidates_hold_one_watch_each(group, repeat):
    first, *others = group.validators
    ttl = 3

    def watches():
        return [of_validator(member)["watches"] for member in group.validators]

    def stand(member):
        with member.store.leadership("quiet", ttl=ttl) as leader:
            return leader.fencing_token

    def pass_one_renewal(_):
        time.sleep(ttl / 3)

    group.wait_for(lambda: watches() == [0, 0, 0], "the end of all earlier watches")
    with ThreadPoolExecutor(len(others)) as threads:
        with first.store.leadership("quiet", ttl=ttl, timeout=TIMEOUT_S) as leader:
            candidates = [threads.submit(stand, member) for member in others]
            group.wait_for(lambda: min(watches()) > 0, "all candidates")
            repeat(pass_one_renewal, group.meters(), times=60, short=3)
            assert watches() == [1, 1, 1]
            leader.put(TOKEN, f"{leader.fencing_token:020}")
        assert all(candidate.result(TIMEOUT_S) > leader.fencing_token for candidate in candidates)
