"""The code that each validator of `make demo` runs: whichever process leads hands out the numbered jobs."""

import time

from mycelium.errors import StoreError
from mycelium.store import Put, Store

store = Store()
while True:
    try:
        with store.leadership("jobs", ttl=3) as leader:
            number = int(store.get("shared/last-job") or 0)
            while leader.active and not leader.outranked:
                number += 1
                job = Put(f"shared/jobs/{number}", f"square {number}")
                leader.transaction(then=[job, Put("shared/last-job", str(number))])
                time.sleep(1)
    except StoreError as error:  # noqa: PERF203
        print(error)
        time.sleep(1)
