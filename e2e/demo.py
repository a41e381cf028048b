"""`make demo`: one hotkey validates on two subnets, with unmodified programs that never get its key.

Chain, gateway, sidecars and programs are the processes of the tests in `subnet/tests`. They use free ports and a
temporary directory, so several demos can run at once. The exit status is 0 only if the chain has the weights.
"""

import json
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from world import MINER_IP, Node, World, free_port, python, received_signals, until

from mycelium_devchain import DevchainError

SDK = "bittensor-11"
NETUIDS = (1, 2)
# Ten seconds. An epoch must have room for a few rounds of the beacon, which reveal the commits.
TEMPO = 20
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
STARTED = time.monotonic()


class DemoError(Exception):
    """The demo did not see what it should show."""


def stage(title: str) -> None:
    """Print the title of a stage, with the time since the start."""
    minutes, seconds = divmod(int(time.monotonic() - STARTED), 60)
    print(f"[{minutes:02}:{seconds:02}] {title}", flush=True)


def show(text: str) -> None:
    """Print a result of the current stage."""
    print(f"        {text}", flush=True)


def show_wallet(validator: Node) -> None:
    """Let a program search for the key and try to move funds."""
    stage("A hostile program gets the validator's wallet")
    result = validator.attack(SDK)
    if result["found"]:
        raise DemoError(f"the program has found the key in {result['found']}")
    fields = json.loads((validator.wallets / "default/hotkeys/default").read_text())
    filled = [name for name, value in fields.items() if value is not None]
    show(f"the hotkey file has values only for {', '.join(filled)}")
    show(f"no key in its {result['searched']['files']} files, its variables or its memory")
    if validator.world.extrinsics(validator.key) or not validator.wallet()["refusals"]:
        raise DemoError(f"the sidecar has not refused the transfers: {result['transfers']}")
    show(f"its transfer is refused: {result['transfers']['extrinsic']}")


def show_weights(world: World, validators: list[Node]) -> None:
    """Follow the weights of each subnet from their commit to the chain's storage."""
    committed: set[int] = set()
    revealed: set[int] = set()
    running = [process for process in world.processes if process.popen.returncode is None]

    def look() -> bool:
        for process in running:
            if process.popen.poll() is not None:
                raise DemoError(f"the process with the log {process.log.name} has ended")
        for node in validators:
            netuid = node.netuid
            if netuid not in committed:
                if commit := node.get("/v1/status")["mechanisms"][0]["last_commit"]:
                    committed.add(netuid)
                    show(f"subnet {netuid}: encrypted weights committed in block {commit['block']}")
            elif netuid not in revealed and (weights := world.chain.weights(netuid).get(0)):
                revealed.add(netuid)
                show(f"subnet {netuid}: revealed, the chain has the weights {weights} in block {world.chain.block}")
        return len(revealed) == len(validators)

    until("the revealed weights", look)


def run(world: World) -> None:
    """Start everything but the chain, and show the results."""
    with socket.socket() as probe:
        try:
            probe.bind((MINER_IP, 0))
        except OSError as error:
            fix = f"on macOS, run `sudo ifconfig lo0 alias {MINER_IP}`"
            raise DemoError(f"the miners cannot listen on {MINER_IP} ({error}): {fix}") from error
    world.start_gateway()
    show(f"chain {world.chain.url}, gateway {world.endpoint}")

    stage("Starting the sidecars, which hold the hotkeys")
    validators = [world.node(world.validator, netuid=netuid) for netuid in NETUIDS]
    miners = [world.node(world.miner, netuid=netuid) for netuid in NETUIDS]
    show(f"hotkey {world.validator.address} validates on both subnets")
    show_wallet(validators[0])

    stage("Running miner.py and validator.py of e2e/subnet/v11, which import only bittensor")
    for miner in miners:
        miner.program(SDK, "--axon.ip", MINER_IP, "--axon.port", free_port())
    for validator in validators:
        validator.program(SDK, "--interval", 4)
    show_weights(world, validators)


def main() -> int:
    """Run the demo, and stop its processes however it ends."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="mycelium-demo-"))
    world = None
    status, end = 130, "Interrupted. All processes have stopped"
    try:
        stage("Installing the Bittensor SDK, with the beacon key of the development chain")
        python(SDK)
        # From here on, a signal only ends a wait. An exception during the start or the stop of a process would lose it.
        for number in STOP_SIGNALS:
            signal.signal(number, lambda received, _: received_signals.append(received))
        stage("Starting a chain with two commit-reveal subnets, and the gateway")
        world = World(directory, tempo=TEMPO, commit_reveal=True)
        run(world)
        status, end = 0, "Done. All processes have stopped. Next: `make up` runs the same programs on Kubernetes"
    except KeyboardInterrupt:
        pass
    except (AssertionError, DemoError, DevchainError, OSError, subprocess.SubprocessError) as error:
        # Ctrl-C also ends the chain, which can cause an error before the next wait.
        if not received_signals:
            print(f"error: {error}\nThe logs are in {directory}", file=sys.stderr)
            return 1
    finally:
        if world:
            world.close()
    shutil.rmtree(directory)
    stage(end)
    return status


if __name__ == "__main__":
    sys.exit(main())
