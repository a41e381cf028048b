"""`make demo`: unmodified validators without their key, then elections, the store and stake checks.

The first part uses the processes of the tests in `subnet/tests`, and the second part those of the `subnet` fixture.
Both use free ports and temporary directories, so several demos can run at once. Every result is read from a running
process, and the exit status is 0 only if all results are the expected ones.
"""

import argparse
import json
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import textwrap
import time
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from world import MINER_IP, SIDECAR, Node, World, free_port, python, received_signals, until

from mycelium.errors import MyceliumError, StoreError
from mycelium.scores import ScoreTable
from mycelium_devchain import DevchainError
from mycelium_devchain.subnet import Member, Subnet

SDK = "bittensor-11"
NETUIDS = (1, 2)
# Ten seconds. An epoch must have room for a few rounds of the beacon, which reveal the commits.
TEMPO = 20
TIERS = {"gold": 40_000, "silver": 10_000, "bronze": 1_000}
# The first validator creates the group. It has the least stake, so that the others have to elect a better leader.
STAKES = (5_000, 20_000, 50_000)
# The subnet of the guide `docs/work.md`, and the keys that it writes.
EXAMPLES = Path(__file__).parents[1] / "python/examples"
ROUND = "shared/rounds/expand"
SCORES = "shared/scores"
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


def show_wrapped(text: str) -> None:
    """Print a long result on several lines, and indent all but the first."""
    for line in textwrap.wrap(text, width=100, subsequent_indent="  ", break_long_words=False, break_on_hyphens=False):
        show(line)


def show_wallet(validator: Node) -> None:
    """Let hostile code search for the key and try to move funds."""
    stage("Hostile code gets the validator's wallet")
    result = validator.attack(SDK)
    if result["found"]:
        raise DemoError(f"the hostile code has found the key in {result['found']}")
    fields = json.loads((validator.wallets / "default/hotkeys/default").read_text())
    filled = [name for name, value in fields.items() if value is not None]
    show(f"the hotkey file has values only for {', '.join(filled)}")
    show(f"no key in its {result['searched']['files']} files, its variables or its memory")
    if validator.world.extrinsics(validator.key) or not validator.wallet()["refusals"]:
        raise DemoError(f"the sidecar has not refused the transfers: {result['transfers']}")
    show_wrapped(f"its transfer is refused: {result['transfers']['extrinsic']}")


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


def show_unmodified_subnet(world: World) -> None:
    """Start the gateway, the sidecars and the SDK's validators and miners, and follow their weights."""
    with socket.socket() as probe:
        try:
            probe.bind((MINER_IP, 0))
        except OSError as error:
            fix = f"on macOS, run `sudo ifconfig lo0 alias {MINER_IP}`"
            raise DemoError(f"the miners cannot listen on {MINER_IP} ({error}): {fix}") from error
    world.start_gateway()
    show(f"chain {world.chain.url}, gateway {world.endpoint}")

    stage("Starting the sidecars, which hold the signing keys (hotkeys)")
    validators = [world.node(world.validator, netuid=netuid) for netuid in NETUIDS]
    miners = [world.node(world.miner, netuid=netuid) for netuid in NETUIDS]
    show(f"hotkey {world.validator.address} validates on both subnets")
    show_wallet(validators[0])

    stage("Unmodified validators score their miners, and publish the scores on the chain as weights")
    for miner in miners:
        miner.program(SDK, "--axon.ip", MINER_IP, "--axon.port", free_port())
    for validator in validators:
        validator.program(SDK, "--interval", 4)
    show_weights(world, validators)


def denial(request: Callable[[], object]) -> str:
    """Send a request that the store must deny, and return the caller's role."""
    try:
        request()
    except StoreError as error:
        if error.role is None:
            raise
        return error.role
    raise DemoError("the store allowed a request that it should deny")


def read_score(validator: Member, miner: Member) -> float:
    """Read a miner's score through a validator's sidecar, and check that all its results were correct."""
    score = ScoreTable(store=validator.store, key=SCORES).get(miner.hotkey)
    if score != 1:
        raise DemoError(f"{validator.name} read the score {score} for {miner.name} instead of 1.0")
    return 1.0


def show_leader(subnet: Subnet, expected: Member) -> None:
    """Wait until all running validators follow a leader."""
    until(f"{expected.name} to lead", lambda: subnet.leader is expected)
    consensus = expected.sidecar.consensus()
    (tier,) = (member.tier for member in consensus.members if member.hotkey == expected.hotkey)
    show(f"{expected.name} ({tier}) is the leader in Raft term {consensus.term}")


def wait_for_round(leader: Member) -> int:
    """Return the number of the next round that is finished by a validator's code."""

    def find() -> int | None:
        # Requests fail while the group has no leader, and before the first round.
        with suppress(MyceliumError):
            record = leader.store.author(ROUND)
            if record.hotkey == leader.hotkey and (found := json.loads(record.value))["phase"] == "finished":
                return int(found["number"])
        return None

    return until(f"a round of {leader.name}", find)


def show_group(subnet: Subnet) -> None:
    """Show an election, the store's roles, a lost stake and a failover."""
    bronze, silver, gold = subnet.validators
    (miner,) = subnet.miners
    names: dict[str | None, str] = {member.hotkey: member.name for member in subnet.members}

    stage("Three validators elect a leader. More stake, in the subnet's token alpha, gives a higher tier")
    for ranked in bronze.sidecar.consensus().members:
        show(f"{names[ranked.hotkey]} has {ranked.stake:.0f} alpha and the tier {ranked.tier}")
    show_leader(subnet, gold)

    stage("All three run the same code. Only the leader's code hands out tasks, through the replicated store")
    programs = [miner.run(EXAMPLES / "work_miner.py", PORT=miner.port)]
    programs += [validator.run(EXAMPLES / "work_validator.py", PAUSE_S=1) for validator in (gold, silver, bronze)]
    number = wait_for_round(gold)
    task, answer = (gold.store.author(f"{prefix}/{miner.hotkey}/expand") for prefix in ("inbox", "miners"))
    show(f"round {number}: the inbox of {miner.name} has a private task, signed by {names[task.hotkey]}")
    size = json.loads(answer.value.partition(b"\n")[2])["size"]
    show(f"the answer is a link to {size} bytes, signed by {names[answer.hotkey]}")
    show(f"{gold.name} downloads and checks the result, and gives the score {read_score(gold, miner)}")
    role = denial(lambda: miner.store.put(f"validators/{gold.hotkey}/scores", "1.0"))
    show(f"{miner.name} tries to write the scores of {gold.name}: denied for the role {role}")

    stage(f"A validator's stake falls below the minimum of {subnet.minimum_stake} alpha")
    show(f"{bronze.name} can still read the score {read_score(bronze, miner)}")
    bronze.set_stake(500)
    show(f"{bronze.name} unstakes, and the chain shows {subnet.chain.neurons()[bronze.uid].stake:.0f} alpha")
    role = denial(lambda: bronze.store.get(SCORES))
    show(f"{bronze.name} tries to read the score again: denied for the role {role}")

    stage(f"The leader, {gold.name}, is killed")
    gold.stop()
    show_leader(subnet, silver)
    last = json.loads(silver.store.get(ROUND) or "{}")["number"]
    show(f"the store still has round {last} and the score {read_score(silver, miner)}")
    first = wait_for_round(silver)
    if first not in (last, last + 1):
        raise DemoError(f"{silver.name} has continued with round {first} after round {last}")
    show(f"the code of {silver.name} continues with round {first}")
    for program in programs:
        program.stop()


def keep_running(world: World, subnet: Subnet) -> None:
    """Print commands to try, and wait for a signal."""
    _, silver, gold = subnet.validators
    gold.start()
    commands: dict[str, list[object]] = {
        "Check the health of a hotkey": ["subnets", "--hotkey", world.validator.address, "--endpoint", world.endpoint],
        "See who leads, and why": ["consensus", "--socket", silver.socket],
        "Ask why the miner may read the scores": ["can-i", "read", SCORES, "--socket", subnet.miners[0].socket],
        "Verify who wrote the scores": ["author", SCORES, "--socket", silver.socket],
    }
    stage(f"{gold.name} has restarted, and everything keeps running. Try these commands in another terminal")
    for purpose, arguments in commands.items():
        show(f"# {purpose}")
        show(shlex.join([SIDECAR, *map(str, arguments)]))
    stage("Press Ctrl-C to stop")
    while not received_signals:
        time.sleep(0.1)


def run(directory: Path, *, keep: bool) -> None:
    """Run both parts."""
    with ExitStack() as running:
        # A group changes its leader only after 30 stable seconds. These pass during the first part.
        stage("Starting a group of three validators and a miner in the background")
        subnet = running.enter_context(Subnet(validators=STAKES, miners=1, tiers=TIERS, program=SIDECAR))
        running.callback(lambda: (directory / "group.log").write_text(subnet.recent_logs()))
        stage("Starting a chain with two commit-reveal subnets, and the gateway")
        world = running.enter_context(closing(World(directory, tempo=TEMPO, commit_reveal=True)))
        show_unmodified_subnet(world)
        show_group(subnet)
        if keep:
            keep_running(world, subnet)


def main() -> int:
    """Run the demo, and stop its processes however it ends."""
    parser = argparse.ArgumentParser(description="Show Mycelium on a development chain, without Kubernetes.")
    parser.add_argument("--keep", action="store_true", help="keep everything running, and print commands to try")
    arguments = parser.parse_args()
    for number in STOP_SIGNALS:
        signal.signal(number, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="mycelium-demo-"))
    status, end = 130, "Interrupted. All processes have stopped"
    try:
        # `make demo` has installed the SDK. Any other caller installs it here, while Ctrl-C can still interrupt it.
        python(SDK)
        # From here on, a signal only ends a wait. An exception during the start or the stop of a process would lose it.
        for number in STOP_SIGNALS:
            signal.signal(number, lambda received, _: received_signals.append(received))
        run(directory, keep=arguments.keep)
        status, end = 0, "Done. All processes have stopped. Next: `make up` runs Mycelium on Kubernetes"
    except KeyboardInterrupt:
        pass
    except (AssertionError, DemoError, DevchainError, MyceliumError, OSError, subprocess.SubprocessError) as error:
        # Ctrl-C also ends the chain, which can cause an error before the next wait.
        if not received_signals:
            print(f"error: {error}\nThe logs are in {directory}", file=sys.stderr)
            return 1
    shutil.rmtree(directory)
    stage(end)
    return status


if __name__ == "__main__":
    sys.exit(main())
