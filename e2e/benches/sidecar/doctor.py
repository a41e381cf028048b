"""Prints the seconds that `mycelium-sidecar doctor` takes behind one call a second, as a JSON list."""

import json
import sys
import tempfile
import time
from pathlib import Path

from fleet import BURST, PROGRAM, TEMPO, VALIDATOR, Processes, start_chain

# `fleet` has extended the path.
from world import SIDECAR, output, python


def measure(directory: Path) -> float:
    """Run all checks with blocks of 12 seconds. They must pass."""
    interpreter = python("bittensor-10")
    with start_chain(1, "12s") as chain:
        # The chain stores its first pulse for a reveal.
        seed = f"0x{VALIDATOR.seed.hex()}"
        output(interpreter, "-c", PROGRAM, chain.url, 1, seed, env=Processes(directory).variables)
        chain.make_blocks(2 * TEMPO)
        chain.inject("rate_limit", per_second=1, burst=BURST)

        flags: list[object] = ["--endpoint", chain.url, "--netuid=1", "--allow-private-addresses"]
        flags += ["--hotkey-file", VALIDATOR.write(directory / "hotkey"), "--python", interpreter]
        started = time.monotonic()
        print(output(SIDECAR, "doctor", *flags), file=sys.stderr)
        return time.monotonic() - started


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        print(json.dumps([measure(Path(temporary))]))
