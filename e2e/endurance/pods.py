"""A chain behind a gateway, and the pods of a validator and a miner, each with its sidecar and the hook."""

import json
import threading
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

import usage
from repetition import MARGINS
from usage import Meter
from world import MINER_IP, Process, World, free_port, until

# The journal keeps this many finished requests, each in a file of at most 2 KiB and in 4 KiB of memory.
JOURNAL_MAX = 1024

# Interval between empty blocks. Without them, the sidecars would report a stalled chain and keep reconnecting.
_BLOCK_S = 0.3
# The default policy allows one submission per second.
_RATE = {"burst": 10_000, "every_s": 0.0001}
_POLICY = {"rates": dict.fromkeys(("message", "weights", "axon", "commitment"), _RATE)}


class Pods:
    """The chain makes a block for each extrinsic immediately, so submissions do not wait."""

    def __init__(self, directory: Path) -> None:
        self.world = World(directory, block_time="instant")
        self.chain = self.world.chain
        with ExitStack() as unless_started:
            unless_started.callback(self.world.close)
            stopped = threading.Event()
            blocks = threading.Thread(target=self._make_blocks, args=[stopped], daemon=True)
            blocks.start()
            unless_started.callback(blocks.join)
            unless_started.callback(stopped.set)
            # A small cache is full sooner.
            self._gateway = self.world.start_gateway("--cache-mib", 1)
            self.gateway_port = urlsplit(self.world.endpoint).port or 0
            self.relay_port = free_port()
            self.gate_port = free_port()
            self.axon_port = free_port()
            """The port to which the miner's axon gate forwards requests."""

            policy = directory / "policy.json"
            policy.write_text(json.dumps(_POLICY))
            relay = ["--chain-listen", f"127.0.0.1:{self.relay_port}"]
            self.validator = self.world.node(self.world.validator, "--signer-policy", policy, *relay)
            gate = ["--axon-listen", f"{MINER_IP}:{self.gate_port}"]
            gate += ["--axon-upstream", f"http://{MINER_IP}:{self.axon_port}"]
            self.miner = self.world.node(self.world.miner, "--signer-policy", policy, *gate)
            self._wait_for_signers()
            self._resources = unless_started.pop_all()

    def __enter__(self) -> "Pods":
        return self

    def __exit__(self, *_: object) -> None:
        self._resources.close()

    def recent_logs(self) -> str:
        """The last lines of each running process."""
        running = [process for process in self.world.processes if process.popen.returncode is None]
        return "\n".join(f"---- {process.log.name}\n{process.log.read_text()[-2000:]}" for process in running)

    def restart_gateway(self) -> None:
        """Kill the gateway, and start it again on the same port."""
        self._discard(self._gateway)
        self._gateway = self.world.start("gateway", self._gateway.command, {})

    def restart_validator(self) -> None:
        """Kill the validator's sidecar, start it again, and wait until it signs."""
        self._discard(self.validator.sidecar)
        self.validator.start()
        self._wait_for_signers()

    def meters(self) -> dict[str, Meter]:
        """The meters of the gateway and both sidecars."""
        return {
            "gateway": partial(usage.of_gateway, self._gateway.popen.pid, self.gateway_port),
            "validator": partial(usage.of_sidecar, self.validator.directory, self.validator.socket),
            "miner": partial(usage.of_sidecar, self.miner.directory, self.miner.socket),
        }

    def journal_margins(self, submissions: int) -> dict[tuple[str, str], int]:
        """Margins for the room that the validator's journal has left after the first tenth of its submissions."""
        room = min(submissions, max(0, JOURNAL_MAX - submissions // 10))
        return {
            ("validator", "files"): MARGINS["files"] + room,
            ("validator", "files_kib"): MARGINS["files_kib"] + 2 * room,
            ("validator", "memory_kib"): MARGINS["memory_kib"] + 4 * room,
        }

    def _wait_for_signers(self) -> None:
        def both_sign() -> bool:
            return all(node.get("/v1/status")["signer"]["state"] == "held" for node in (self.validator, self.miner))

        until("the signers", both_sign)

    def _discard(self, process: Process) -> None:
        """Kill a process and forget it, because the test's own memory is measured too."""
        process.stop()
        self.world.processes.remove(process)

    def _make_blocks(self, stopped: threading.Event) -> None:
        while not stopped.wait(_BLOCK_S):
            self.chain.make_blocks()
