"""Leads a round for each line of the standard input, and prints its time in milliseconds.

Usage: `leader.py URL CA_FILE HOTKEY...`. With a CA file, the store is etcd.
"""

import os
import sys
import time

from mycelium.models import KeyAuthor
from mycelium.store import Store
from mycelium.work import start_round

TASK_BYTES = 1024


class Etcd(Store):
    """etcd has no signatures, but its roles let only one user write each miner's keys."""

    def authors(self, prefix: bytes | str) -> list[KeyAuthor]:
        """Return the miner that each key is named after."""
        return [
            KeyAuthor.model_construct(key=key.key, revision=key.revision, size=0, hotkey=key.key.decode().split("/")[1])
            for key in self.range(prefix, keys_only=True)
        ]


def main() -> None:
    """Play rounds until the input ends. Each miner must return its own task."""
    url, ca_file, *hotkeys = sys.argv[1:]
    store = Etcd(url, user="root", password="root", ca_file=ca_file) if ca_file else Store(url)  # noqa: S106
    with store.leadership("rounds") as leader:
        print("ready", flush=True)
        for _ in sys.stdin:
            tasks = {hotkey: os.urandom(TASK_BYTES) for hotkey in hotkeys}
            started = time.perf_counter()
            round_ = start_round(leader, "work", tasks)
            answers = round_.collect(timeout=30)
            round_.finish()
            seconds = time.perf_counter() - started
            if answers != tasks:
                sys.exit(f"error: the answers differ from the tasks: {len(answers)} of {len(tasks)} have arrived")
            print(1000 * seconds, flush=True)


if __name__ == "__main__":
    main()
