"""A whole subnet for tests: a chain, and validators and miners with real sidecars, all on loopback addresses.

The pytest fixture `subnet` gives each test a new `Subnet`, whose processes stop even if pytest is killed. To change its
arguments, override or parametrize the fixture `subnet_options`. Outside pytest, use `with Subnet(...) as subnet:`.

To start a sidecar yourself, pass it a development key such as `--hotkey-file //Alice`. The chain rejects the axon
127.0.0.1, so publish 127.0.0.2, which Linux also routes to the local machine.
"""

import json
import math
import os
import socket
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any, TypeVar

from mycelium_devchain import Devchain, DevchainError, _find_program
from mycelium_devchain._process import Process

try:
    from mycelium import Keypair, SubstrateInterface, stake
    from mycelium.errors import MyceliumError
    from mycelium.sidecar import Sidecar
    from mycelium.store import Store
    from mycelium.wallet import write_hotkey_file
except ModuleNotFoundError as error:
    raise ImportError(
        "the `subnet` fixture needs the `mycelium` package: install the wheel `mycelium-bittensor`"
    ) from error

__all__ = ["Member", "Process", "Subnet"]

_T = TypeVar("_T")

_SIDECAR_VARIABLE = "MYCELIUM_SIDECAR"
_NETUID = 1
# Each member is a process, so larger subnets should use the `devchain` fixture.
_MEMBERS_MAX = 64
# An epoch of five seconds has room for a drand round, which reveals the weight commits.
_BLOCK_TIME = "250ms"
_HYPERPARAMETERS = {"tempo": 20, "commit_reveal": True, "weights_rate_limit": 0, "serving_rate_limit": 0}
# Tests submit far more often than the sidecar's default policy allows.
_POLICY = {"rates": {name: {"burst": 100, "every_s": 0.1} for name in ("weights", "axon", "commitment")}}
# The chain rejects smaller changes of stake.
_ALPHA_MIN = 0.01
_LOG_LINES = 15


class Member:
    """A validator or miner with its sidecar. It stands for one pod."""

    def __init__(self, subnet: "Subnet", kind: str, number: int, uid: int) -> None:
        self._subnet = subnet
        self._kind = kind
        self._peer_address = f"127.0.0.1:{subnet._reserve_port()}"
        self._processes: list[Process] = []
        self._sidecar_process: Process | None = None
        self.name = f"{kind}-{number}"
        self.uid = uid
        self.keypair = Keypair.create_from_uri(f"//{self.name}")
        """The hotkey, which is also the coldkey."""
        self.hotkey = self.keypair.ss58_address
        self.port = subnet._reserve_port()
        """A free port on 127.0.0.1. For a miner, the chain lists it as the axon."""
        self.directory = subnet.directory / self.name
        self.socket = self.directory / "sidecar.sock"
        self.sidecar = Sidecar(self.socket)
        self.store = Store(self.directory / "store.sock")
        """The replicated store, with this member's permissions."""
        write_hotkey_file(self.keypair, self.directory / "hotkey")
        (self.directory / "state").mkdir()

    def __repr__(self) -> str:
        return f"<Member {self.name}, UID {self.uid}>"

    @property
    def running(self) -> bool:
        """Whether the sidecar is running. It is false while the sidecar is paused."""
        sidecar = self._sidecar_process
        return sidecar is not None and sidecar.running and not sidecar.paused

    def run(self, *command: str | os.PathLike[str], **environment: object) -> Process:
        """Start a program that uses this member's sidecar, as in a pod. A `.py` file runs with the test's Python.

        The sidecar also signs for a missing wallet in `load_hotkey_keypair`. Such code must be given `chain.url`,
        because it connects to mainnet by default.
        """
        if not command:
            raise ValueError('command: it is empty: name a program, as in run("miner.py")')
        python = [sys.executable] if os.fspath(command[0]).endswith(".py") else []
        variables = {
            **os.environ,
            "MYCELIUM_SOCKET": self.socket,
            "MYCELIUM_STATE_DIR": self.directory / "state",
            "PYTHONUNBUFFERED": 1,
            **environment,
        }
        return self._spawn(Path(command[0]).name, [*python, *command], variables)

    def set_stake(self, alpha: float) -> None:
        """Add or remove stake until the member has this amount, and wait until the store has applied the change.

        Each member can spend 200,000 TAO. Permits change in the next epoch.
        """
        _check_amount("alpha", alpha)
        with SubstrateInterface(self._subnet.chain.url) as chain:
            change = alpha - stake.get_stake(chain, self.hotkey, self.hotkey, _NETUID)
            if change >= _ALPHA_MIN:
                stake.add_stake(chain, self.keypair, self.hotkey, _NETUID, change)
            elif change <= -_ALPHA_MIN:
                stake.remove_stake(chain, self.keypair, self.hotkey, _NETUID, -change)
        block = self._subnet.chain.block
        running = [member for member in self._subnet.members if member.running]
        self._subnet.wait_for(
            lambda: all(member.sidecar.metagraph().block >= block for member in running), "the new stake"
        )
        if self.running and self._kind == "validator":
            self._subnet.wait_for(self._has_role, f"the new role of {self.name}")

    def stop(self) -> None:
        """Kill the sidecar and this member's programs, as a machine failure would."""
        for process in reversed(self._processes):
            process.stop()

    def start(self) -> None:
        """Start the sidecar again with its data, and wait until it signs. Use `run` to start the programs again."""
        self._start_sidecar()
        self._subnet.wait_for(self._signs, f"the sidecar of {self.name}")

    def pause(self) -> None:
        """Freeze the sidecar, as an overloaded machine would. This member's programs continue to run."""
        if self._sidecar_process is not None:
            self._sidecar_process.pause()

    def resume(self) -> None:
        """Let a paused sidecar continue."""
        if self._sidecar_process is not None:
            self._sidecar_process.resume()

    def _start_sidecar(self) -> None:
        self.resume()
        if self.running:
            return
        options = {
            "kind": self._kind,
            "config": self._subnet.directory / "network.json",
            "signer-policy": self._subnet.directory / "policy.json",
            "hotkey-file": self.directory / "hotkey",
            "data-dir": self.directory / "data",
            "lease-file": self.directory / "lease",
            "socket": self.socket,
            "listen": "127.0.0.1:0",
            "peer-listen": self._peer_address,
            "probe-interval-s": 0,
        }
        flags = [f"--{name}={value}" for name, value in options.items()]
        # The user's environment variables could point the sidecar at a real chain or wallet.
        self._sidecar_process = self._spawn("sidecar", [self._subnet._program, "run", *flags], {})

    def _spawn(self, name: str, command: Sequence[object], variables: Mapping[str, object]) -> Process:
        log_file = self.directory / f"{len(self._processes)}-{name}.log"
        process = Process(command, {key: str(value) for key, value in variables.items()}, log_file)
        self._processes.append(process)
        return process

    def _signs(self) -> bool:
        status = self.sidecar.status()
        return status.chain.synced and status.signer is not None and status.signer.state == "held"

    def _has_role(self) -> bool:
        """Whether the store's role for this member agrees with the chain."""
        has_stake = self.sidecar.metagraph().neurons[self.uid].total_stake >= self._subnet.minimum_stake
        role = self.store.can_i("read", "shared/").role
        return role == "owner" or (role != "observer") == (has_stake or self._kind == "miner")


class Subnet:
    """A running subnet with netuid 1 and commit-reveal. An epoch takes five seconds, and nothing is rate-limited.

    The constructor returns when every sidecar signs and can use the store. The first validator creates the group and
    leads it. A validator with a higher rank takes over 30 seconds later, as in production.

    Args:
        validators: The stake of each validator, in alpha. They get the first UIDs.
        miners: Number of miners. A subnet can have up to 64 members.
        tiers: The minimum stake of each tier by its name, such as `{"gold": 40_000, "silver": 10_000}`.
        minimum_stake: The stake that a validator needs, both for the sidecars and for a validator permit.
        store: Access rules for the store, such as `{"bindings": [{"to": "miner", "read": ["jobs/"]}]}`.
        hyperparameters: Subnet hyperparameters to change, such as `{"commit_reveal": False}`.
        program: Path of the sidecar. Default: the environment variable `MYCELIUM_SIDECAR`, or the installed program.
        timeout: Maximum time in seconds for each wait.

    Raises:
        ValueError: An argument is invalid.
        DevchainError: The chain or a sidecar does not start. The message contains its output.

    """

    def __init__(  # noqa: PLR0913 - each has a default
        self,
        *,
        validators: Sequence[float] = (50_000, 20_000, 5_000),
        miners: int = 2,
        tiers: Mapping[str, float] | None = None,
        minimum_stake: float = 1_000,
        store: Mapping[str, object] | None = None,
        hyperparameters: Mapping[str, object] | None = None,
        program: str | os.PathLike[str] | None = None,
        timeout: float = 120.0,
    ) -> None:
        _check_members(validators, miners)
        self.minimum_stake = _check_amount("minimum_stake", minimum_stake)
        self._program = _find_program(program, "mycelium-sidecar", _SIDECAR_VARIABLE)
        self._timeout = timeout
        with ExitStack() as unless_started:
            self._resources = unless_started.enter_context(ExitStack())
            # The path of a unix socket must be short, so this is not pytest's `tmp_path`.
            self.directory = Path(self._resources.enter_context(tempfile.TemporaryDirectory(prefix="subnet-")))
            self.validators = [Member(self, "validator", uid + 1, uid) for uid in range(len(validators))]
            self.miners = [Member(self, "miner", index + 1, len(validators) + index) for index in range(miners)]
            self.members = [*self.validators, *self.miners]
            self._start_chain(validators, {**_HYPERPARAMETERS, **(hyperparameters or {})})
            (self.directory / "network.json").write_text(json.dumps(self._network(tiers or {}, store or {})))
            (self.directory / "policy.json").write_text(json.dumps(_POLICY))
            self._start_sidecars()
            unless_started.pop_all()

    def __enter__(self) -> "Subnet":
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def stop(self) -> None:
        """Kill all processes and delete their files."""
        self._resources.close()

    @property
    def leader(self) -> Member | None:
        """The validator that all running validators follow, or `None` during an election."""
        running = [member for member in self.validators if member.running]
        try:
            leaders = {member.sidecar.consensus().leader for member in running}
        except MyceliumError:
            return None
        return next((member for member in running if leaders == {member.hotkey}), None)

    def weights(self, validator: Member) -> dict[Member, float]:
        """Return a validator's revealed weights as shares that add up to 1. Members without weight are omitted."""
        weights = self.chain.weights(_NETUID).get(validator.uid, {})
        total = sum(weights.values())
        return {member: weights[member.uid] / total for member in self.members if weights.get(member.uid)}

    def wait_for(self, probe: Callable[[], _T | None], what: str = "the condition") -> _T:
        """Call `probe` until it returns a true value, and return that value. A `MyceliumError` counts as false.

        Raises `DevchainError` after the timeout, or as soon as a sidecar or a program exits with an error.
        """
        deadline = time.monotonic() + self._timeout
        last: object = None
        while time.monotonic() < deadline:
            try:
                last = result = probe()
                if result:
                    return result
            except MyceliumError as error:
                last = error
            for process in self._processes():
                if process.crashed:
                    raise DevchainError(f"a process failed during the wait for {what}:\n{self._excerpt(process)}")
            if not self.chain.running and self.chain.log:
                raise DevchainError(f"the chain exited during the wait for {what}: {self.chain.log[-2000:]}")
            time.sleep(0.1)
        raise DevchainError(f"waited {self._timeout:g} seconds for {what}. The last result was {last!r}")

    def recent_logs(self) -> str:
        """Return the last lines of every sidecar and program, and the chain's warnings."""
        warnings = [line for line in self.chain.log.splitlines() if "WARN" in line]
        return "\n".join([*map(self._excerpt, self._processes()), "---- chain", *warnings[-_LOG_LINES:]])

    def _processes(self) -> list[Process]:
        return [process for member in self.members for process in member._processes]

    def _excerpt(self, process: Process) -> str:
        return "\n".join(
            [f"---- {process.log_file.relative_to(self.directory)}", *process.log.splitlines()[-_LOG_LINES:]]
        )

    def _reserve_port(self) -> int:
        """Choose a free port. On Linux it stays reserved, and a server with `SO_REUSEADDR` can still listen on it."""
        reservation = self._resources.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        port: int = reservation.getsockname()[1]
        if sys.platform != "linux":
            reservation.close()
        return port

    def _start_chain(self, stakes: Sequence[float], hyperparameters: Mapping[str, Any]) -> None:
        neurons: list[dict[str, object]] = [{"hotkey": each.hotkey, "coldkey": each.hotkey} for each in self.members]
        for validator, alpha in zip(self.validators, stakes, strict=True):
            neurons[validator.uid]["stake"] = f"{alpha:.9f}"
        for miner in self.miners:
            neurons[miner.uid]["axon"] = {"ip": "127.0.0.1", "port": miner.port}
        accounts = ["//Alice", *(member.hotkey for member in self.members)]
        genesis = {
            "stake_threshold": f"{self.minimum_stake:.9f}",
            "accounts": [{"account": account, "balance": "200000"} for account in accounts],
            "subnets": [{"netuid": _NETUID, "neurons": neurons, "hyperparameters": hyperparameters}],
        }
        self.chain = self._resources.enter_context(Devchain(genesis=genesis, block_time=_BLOCK_TIME))
        # The first epoch assigns the validator permits.
        self.chain.make_blocks(hyperparameters["tempo"] + 2)

    def _network(self, tiers: Mapping[str, float], store: Mapping[str, object]) -> dict[str, object]:
        """The file that the operator writes for a Network."""
        ranked = sorted((_check_amount(f"tiers[{name!r}]", alpha), name) for name, alpha in tiers.items())
        members = sorted(self.validators, key=lambda member: member.keypair.public_key)
        return {
            "network": "test",
            "endpoints": [self.chain.url],
            "netuid": _NETUID,
            "genesis_hash": self.chain.genesis_hash,
            "allow_private_addresses": True,
            "minimum_stake": f"{self.minimum_stake:.9f}",
            "verification_ttl_s": 60,
            "tiers": [
                {"name": name, "minimum_stake": f"{alpha:.9f}", "weight": len(ranked) - index}
                for index, (alpha, name) in enumerate(reversed(ranked))
            ],
            "store": dict(store),
            "group": {
                "cluster_id": "test",
                "bootstrap_member": self.validators[0].hotkey,
                "bootstrapped": False,
                "voters": 3,
                "members": [{"hotkey": member.hotkey, "address": member._peer_address} for member in members],
            },
        }

    def _start_sidecars(self) -> None:
        for member in self.members:
            self._resources.callback(member.stop)
            member._start_sidecar()
        for member in self.members:
            member.start()
        self.wait_for(self._has_voters, "the validators to form a group")
        for member in self.members:
            self.wait_for(member._has_role, f"the role of {member.name} in the store")

    def _has_voters(self) -> bool:
        """Whether the group has all its voters. Before that, it would not survive the loss of its leader."""
        members = self.validators[0].sidecar.consensus().members
        voters = sum(member.role != "learner" and member.health == "ready" for member in members)
        return len(members) == len(self.validators) and voters >= (3 if len(members) >= 3 else 1) and bool(self.leader)


def _check_members(validators: object, miners: object) -> None:
    if not isinstance(validators, Sequence) or not validators:
        raise ValueError(f"validators: `{validators}` is not a list of stakes: use a list such as [50_000, 20_000]")
    for alpha in validators:
        _check_amount("validators", alpha)
    if not isinstance(miners, int) or not 0 <= miners <= _MEMBERS_MAX - len(validators):
        raise ValueError(f"miners: `{miners}` is invalid: use a number, with at most {_MEMBERS_MAX} members in total")


def _check_amount(name: str, alpha: object) -> float:
    if not isinstance(alpha, int | float) or not 0 <= alpha < math.inf:
        raise ValueError(f"{name}: `{alpha!r}` is not an amount of alpha: use a number such as 1000")
    return alpha
