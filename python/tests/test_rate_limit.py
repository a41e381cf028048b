"""The store's rate limit slows code down, but never fails it or costs it a lease."""

import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from mycelium.errors import LockTimeoutError, SidecarError, StoreError
from mycelium.store import Get, Put, Store
from mycelium_devchain.subnet import Subnet
from processes import DEADLINE_S

RATE = 50


@pytest.fixture(scope="module")
def group() -> Iterator[Subnet]:
    limits = [{"to": "validator", "requests_per_second": RATE}]
    with Subnet(validators=[50_000], miners=1, store={"limits": limits}) as subnet:
        yield subnet


@pytest.fixture(params=["validator", "miner"])
def pod(request, group):
    """The socket of a pod, and a prefix that the pod may write."""
    member = group.members[request.param == "miner"]
    member.store.delete(prefix=f"{request.param}s/{member.hotkey}/")
    return member.directory / "store.sock", f"{request.param}s/{member.hotkey}/"


def use_up(store, prefix, seconds):
    """Use up the rate for this long, besides the burst of one second."""
    store.transaction(then=[Get(prefix)] * 128, otherwise=[Get(prefix)] * ((seconds + 1) * RATE - 128))


def test_calls_wait_for_the_rate(pod):
    socket, prefix = pod
    store = Store(socket)

    def publish(_):
        return store.transaction(then=[Put(f"{prefix}{number}", "") for number in range(25)]).revision

    start = time.monotonic()
    with ThreadPoolExecutor(4) as pool:
        assert len(set(pool.map(publish, range(4)))) == 4
    for number in range(4):
        publish(number)
    assert time.monotonic() - start > 2, "the limit did not apply"


def test_call_that_waits_for_its_whole_timeout_names_the_rate(pod):
    socket, prefix = pod
    store, impatient = Store(socket), Store(socket, timeout=1)
    use_up(store, prefix, 4)
    for call in (lambda: impatient.get(prefix), lambda: impatient.put(prefix, "late")):
        with pytest.raises(StoreError, match="too many requests") as raised:
            call()
        assert raised.value.kind == "rate_limited"
    with pytest.raises(LockTimeoutError, match="too many requests"), impatient.lock(prefix + "lock", timeout=0):
        pass
    # The lock's own timeout applies, although its first request is refused.
    with impatient.lock(prefix + "lock", timeout=DEADLINE_S):
        assert store.get(prefix) is None


def test_busy_pod_renews_and_releases_its_lock(group, pod):
    socket, prefix = pod
    store, other = Store(socket), group.validators[0]

    def is_held(key):
        # This route does not count towards the rate limit.
        try:
            return bool(other.sidecar.author(key).revision)
        except SidecarError:
            return False

    with ThreadPoolExecutor(1) as pool:
        with store.lock(prefix + "lock", ttl=2) as lock:
            (key,) = (entry.key for entry in store.range(prefix))
            use_up(store, prefix, 4)
            delayed = pool.submit(store.put, prefix + "delayed", "")
            time.sleep(2.5)
            assert lock.active
            assert is_held(key)
        assert not is_held(key)
        assert not delayed.done()
        delayed.result()
