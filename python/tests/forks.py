"""Sets weights in forked children, on one core, and prints their exit codes. `None` is a child that hangs.

In the second half, a thread of the parent reads the chain during the forks.
"""

import multiprocessing
import os
import sys
import threading
import time

from mycelium import Keypair
from mycelium.chain.fetch_nodes import get_nodes_for_netuid
from mycelium.chain.interface import get_substrate
from mycelium.chain.weights import set_node_weights
from mycelium_devchain import Devchain

GENESIS = {
    "subnets": [
        {
            "netuid": 1,
            "hyperparameters": {"weights_rate_limit": 0, "tempo": 10},
            "neurons": [
                {"hotkey": "//Alice", "coldkey": "//Alice", "stake": "50000"},
                {"hotkey": "//Bob", "coldkey": "//Bob"},
            ],
        }
    ]
}


def main(forks: int) -> None:
    with Devchain(genesis=GENESIS, block_time="instant") as chain:
        chain.make_blocks(12)
        if sys.platform == "linux":
            os.sched_setaffinity(0, [min(os.sched_getaffinity(0))])
        substrate, keypair = get_substrate(subtensor_address=chain.url), Keypair.create_from_uri("//Alice")

        def submit() -> None:
            sys.exit(not set_node_weights(substrate, keypair, [1], [1.0], 1, 0, 0, True))

        def read() -> None:
            while True:
                get_nodes_for_netuid(substrate, 1)
                time.sleep(0.005)

        for number in range(forks):
            if number == forks // 2:
                threading.Thread(target=read, daemon=True).start()
            get_nodes_for_netuid(substrate, 1)
            time.sleep(0.02)
            child = multiprocessing.get_context("fork").Process(target=submit)
            child.start()
            child.join(30)
            print(child.exitcode, flush=True)
            child.kill()


if __name__ == "__main__":
    main(int(sys.argv[1]))
