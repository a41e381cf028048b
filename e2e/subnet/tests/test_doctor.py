"""Each check of `mycelium-sidecar doctor` finds its fault, and no run can change the chain."""

import contextlib
import json
import os
import re
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from mycelium_devchain import Devchain, DevchainError
from recorder import Recorder
from world import DEADLINE_S, SIDECAR, Key, World, output, python, until

API_KEY = "key-of-the-provider"
DRY_RUN = "BlockBuilder_apply_extrinsic"
LOCAL = "--allow-private-addresses"
# The groups of methods that cannot change the chain.
READS = {"account", "chain", "payment", "state", "system"}
BLOCKED = "blocked: fix the checks above first"


class Doctor:
    """Runs the command behind a recording proxy."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.proxy = Recorder(world.chain.url)
        self.variables = {"PATH": os.environ["PATH"], "HOME": str(world.directory / "home")}
        self.key_file = world.validator.write(world.directory / "key")
        self.network = ["--endpoint", f"{self.proxy.url}/?key={API_KEY}", "--netuid=1"]

    def run(self, *flags: object) -> subprocess.CompletedProcess[str]:
        """Run the command, and check that it has submitted nothing, and that nobody can submit what it has signed."""
        # The dry run uses a state before the final block.
        self.world.chain.make_blocks(6)
        self.proxy.requests.clear()
        command = [SIDECAR, "doctor", *self.network, "--hotkey-file", self.key_file, "--rate=1000", *flags]
        done = subprocess.run(
            list(map(str, command)), env=self.variables, capture_output=True, text=True, timeout=DEADLINE_S, check=False
        )
        assert {request["method"].partition("_")[0] for request in self.proxy.requests} <= READS
        for extrinsic in self.signed():
            with pytest.raises(DevchainError, match="Invalid Transaction"):
                self.world.chain.rpc("author_submitExtrinsic", extrinsic)
        for secret in (API_KEY, self.world.validator.seed.hex()):
            assert secret not in done.stdout + done.stderr
        assert not Path(self.variables["HOME"]).exists()
        return done

    def __call__(self, *flags: object) -> dict[str, str]:
        """Return `result: detail` of each check."""
        done = self.run("--output=json", *flags)
        print(done.stdout, done.stderr)
        lines = json.loads(done.stdout)["checks"]
        assert done.returncode == (0 if {line["result"] for line in lines} <= {"passed", "skipped", "warning"} else 2)
        return {line["check"]: "{result}: {detail}".format(**line) for line in lines}

    def signed(self) -> list[str]:
        """The extrinsics of the last run."""
        return [request["params"][1] for request in self.proxy.requests if DRY_RUN in (request.get("params") or ())]

    def file(self, name: str, text: str) -> Path:
        """Write an executable file."""
        path = self.world.directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o700)
        return path


MakeDoctor = Callable[..., Doctor]


@pytest.fixture
def make_doctor(make_world: Callable[..., World]) -> Iterator[MakeDoctor]:
    doctors: list[Doctor] = []

    def make(**options: Any) -> Doctor:
        doctors.append(Doctor(make_world(**options)))
        return doctors[-1]

    yield make
    for doctor in doctors:
        doctor.proxy.close()


@pytest.fixture
def doctor(make_doctor: MakeDoctor) -> Doctor:
    return make_doctor(weights_version=7)


def commit(world: World, rounds: list[int]) -> None:
    """Submit commits of the validator, each for so many rounds after the newest one."""
    program = world.node(world.validator).driver("substrate-interface", "substrate-interface")
    for later in rounds:
        reveal_round = f"chain().query('Drand', 'LastStoredRound').value + {later}"
        arguments = f"dict(netuid=1, commit='0x00', reveal_round={reveal_round}, commit_reveal_version=4)"
        assert program(f"submit(extrinsic('SubtensorModule.commit_timelocked_weights', {arguments}))")["success"]


@pytest.mark.long
def test_call_may_wait_in_the_queue_of_a_busy_gateway(doctor: Doctor) -> None:
    doctor.world.chain.inject("slow", delay_ms=25_000, methods=["state_queryStorageAt"], times=1)
    assert doctor()["weights"].startswith("passed")


def test_table_has_a_line_for_each_check(doctor: Doctor) -> None:
    done = doctor.run()
    assert done.returncode == 0, done
    assert re.search(r"\nweights +passed +the chain accepts set_weights\n", done.stdout)
    assert re.search(r"\nversion_key +skipped +not checked.* at least 7\n", done.stdout)
    assert re.search(r"\nsubmissions +skipped +not checked", done.stdout)
    assert done.stdout.endswith("6 passed, 0 failed, 0 blocked, 4 skipped, 1 warning. Nothing was submitted.\n")
    assert re.search(r"\nfunds +warning +the hotkey's account has more than 1 TAO.*allowHashes", done.stdout)
    assert len(doctor.signed()) == 1


def test_signature_has_expired_also_if_the_final_block_is_the_newest(doctor: Doctor) -> None:
    with Devchain(genesis=doctor.world.genesis, program=doctor.world.devchain) as chain:
        chain.make_blocks(12)
        doctor.world.chain.stop()
        doctor.world.chain = chain
        instant = Doctor(doctor.world)
        with contextlib.closing(instant.proxy):
            assert instant()["weights"] == "passed: the chain accepts set_weights"
            assert len(instant.signed()) == 1


@pytest.mark.slow
def test_endpoint_of_another_chain_blocks_all_checks(doctor: Doctor) -> None:
    network = {"network": "n", "endpoints": [doctor.network[1]], "netuid": 1, "genesis_hash": "0x" + "11" * 32}
    network |= {"minimum_stake": "0", "verification_ttl_s": 60, "tiers": []}
    doctor.network = ["--config", str(doctor.file("network.json", json.dumps(network)))]
    checks = doctor()
    assert re.match("failed: .*another chain", checks.pop("endpoint"))
    assert checks.pop("submissions").startswith("skipped")
    assert set(checks.values()) == {BLOCKED}


@pytest.mark.parametrize(
    ("fault", "fields", "cause"), [("prune", {"keep": 4}, "discarded"), ("finality_stall", {}, "has become final")]
)
def test_endpoint_needs_state_and_finality(doctor: Doctor, fault: str, fields: dict[str, int], cause: str) -> None:
    doctor.world.chain.inject(fault, **fields)
    doctor.world.chain.make_blocks(30)
    assert re.match(f"failed: .*{cause}", doctor()["endpoint"])


@pytest.mark.slow
def test_fallback_that_hangs_does_not_fail_the_endpoint(doctor: Doctor) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        doctor.network[1] += f",ws://127.0.0.1:{silent.getsockname()[1]}"
        assert doctor()["weights"].startswith("passed")


def test_runtime_needs_the_names_for_weights(doctor: Doctor) -> None:
    doctor.proxy.change = lambda text: text.replace(b"\x10Uids".hex(), b"\x10Gone".hex())
    assert re.match("failed: .* has no SubtensorModule.Uids: upgrade", doctor()["runtime"])


def test_subnet_must_be_the_named_one(doctor: Doctor) -> None:
    assert re.match("failed: .*another subnet", doctor("--subnet-registered-at=999")["subnet"])
    doctor.network[-1] = "--netuid=9"
    assert re.match("failed: .*no subnet with netuid 9", doctor()["subnet"])


def test_hotkey_must_be_readable_and_registered(doctor: Doctor) -> None:
    Key("delegate").write(doctor.key_file)
    checks = doctor()
    assert re.match("failed: .*not registered", checks["hotkey"])
    assert checks["weights"] == BLOCKED
    doctor.key_file.write_text(doctor.world.validator.seed.hex() + " is no key file")
    assert re.match(f"failed: .*{doctor.key_file}", doctor()["hotkey"])


@pytest.mark.parametrize(("grant", "scope"), [("weights", "--netuid=1"), ("proxy", "--proxy-type=Weights")])
def test_delegate_needs_its_grant(doctor: Doctor, grant: str, scope: str) -> None:
    world, delegate = doctor.world, Key("delegate")
    flags = ["--hotkey", world.validator.address, "--delegate-grant", grant]
    flags += ["--delegate-key-file", str(delegate.write(world.directory / "delegate"))]
    assert re.match("failed: .*signer grant", doctor(*flags)["hotkey"])
    signer = ("--hotkey-file", doctor.key_file, "--endpoint", world.chain.url)
    output(SIDECAR, "signer", "grant", delegate.address, scope, *signer)
    verdict = doctor(*flags)["weights"]
    assert verdict.startswith("passed")
    assert ("hides the result" in verdict) == (grant == "proxy")


def test_only_a_validator_needs_a_permit(doctor: Doctor) -> None:
    doctor.world.miner.write(doctor.key_file)
    checks = doctor()
    assert checks["permit"].startswith("failed: no validator permit")
    assert checks["weights"].startswith("failed: the chain rejects set_weights with NeuronNoValidatorPermit")
    assert doctor.run("--kind=miner").returncode == 0
    assert not doctor.signed()


def test_stake_must_reach_the_threshold(make_doctor: MakeDoctor) -> None:
    checks = make_doctor(stake_threshold="900000")()
    assert re.match("failed: .* is below 900000: add stake", checks["permit"])
    assert re.match("failed: the chain rejects .*Stake", checks["weights"])


def test_weights_need_policy_signature_and_dry_run(doctor: Doctor) -> None:
    policy = doctor.file("policy.json", '{"calls": []}')
    assert re.match("failed: .*signer policy", doctor("--signer-policy", policy)["weights"])
    doctor.proxy.change = lambda text: re.sub(r'"transactionVersion":\d', '"transactionVersion":9', text)
    assert re.match("failed: .*BadProof", doctor()["weights"])
    doctor.proxy.change = lambda text: text.replace(DRY_RUN, DRY_RUN.upper())
    assert re.match("blocked: .*the dry run", doctor()["weights"])


@pytest.mark.slow
def test_encryption_needs_a_current_beacon_with_our_key(make_doctor: MakeDoctor) -> None:
    doctor = make_doctor(commit_reveal=True, tempo=200)
    assert re.match("blocked: .*no drand pulse", doctor(LOCAL)["encryption"])
    commit(doctor.world, [25])
    doctor.world.chain.make_blocks(400)
    checks = doctor(LOCAL)
    assert checks["encryption"].startswith("passed")
    assert checks["weights"] == "passed: the chain accepts commit_timelocked_weights"
    assert re.match("failed: .*cannot decrypt", doctor()["encryption"])
    doctor.world.chain.inject("late_beacon")
    doctor.world.chain.make_blocks(650)
    assert re.match("failed: .*rounds late", doctor(LOCAL)["encryption"])


@pytest.mark.parametrize(("last_round", "result"), [(9000, "failed: 0 of 3 pending weight commits"), (150, "blocked")])
def test_round_must_agree_with_a_waiting_commit(make_doctor: MakeDoctor, last_round: int, result: str) -> None:
    # An epoch has 150 rounds, and has just begun.
    doctor = make_doctor(commit_reveal=True, tempo=900)
    commit(doctor.world, [9000, 9000, last_round])
    assert doctor(LOCAL)["encryption"].startswith(result)


@pytest.mark.parametrize("commit_reveal", [True, pytest.param(False, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("environment", "library"),
    [
        ("bittensor-10", "bittensor 10"),
        ("bittensor-11", "bittensor 11"),
        ("substrate-interface", "substrate-interface 1"),
        ("turbobt", "turbobt"),
        pytest.param("bittensor-9", "bittensor 9", marks=pytest.mark.long),
        pytest.param("fiber", "async-substrate-interface 1", marks=pytest.mark.long),
    ],
)
def test_library_reaches_the_dry_run(
    make_doctor: MakeDoctor, environment: str, library: str, commit_reveal: bool
) -> None:
    interpreter = python(environment)
    doctor = make_doctor(commit_reveal=commit_reveal, weights_version=7, tempo=100)
    call = "commit_timelocked" if commit_reveal else "set"
    assert re.match(f"passed: the chain accepts {call}_.* from .*{library}", doctor("--python", interpreter)["library"])
    assert len(doctor.signed()) == 2


def test_sidecar_that_has_just_set_weights_notices_nothing(make_doctor: MakeDoctor) -> None:
    doctor = make_doctor(weights_rate_limit=100_000)
    node = doctor.world.node(doctor.world.validator)
    assert node.driver("substrate-interface", "substrate-interface")("submit(weights(), 'finalization')")["success"]
    before = node.wallet(), node.get("/v1/status")["signer"]

    # The variables of a program in a pod.
    doctor.variables |= {"MYCELIUM_SOCKET": str(node.socket), "PYTHONPATH": str(node.hook)}
    for environment in ("bittensor-10", "bittensor-11"):
        checks = doctor("--python", python(environment))
        for check in ("weights", "library"):
            assert re.match("passed: .*rate limit", checks[check])
    assert (node.wallet(), node.get("/v1/status")["signer"]) == before
    assert doctor.world.extrinsics(doctor.world.validator) == 1


def test_library_needs_python_hook_and_a_known_release(doctor: Doctor) -> None:
    assert re.match("blocked: .*correct --python", doctor("--python", doctor.world.directory / "none")["library"])
    isolated = doctor.file("isolated", f'#!/bin/sh\nexec {python("bittensor-10")} -I "$@"')
    assert re.match("failed: .*the hook is not loaded", doctor("--python", isolated)["library"])
    assert re.match("failed: .*none of .* is installed", doctor("--python", sys.executable)["library"])

    doctor.variables["PYTHONPATH"] = str(doctor.file("site/bittensor.py", "").parent)
    doctor.file("site/bittensor-99.0.dist-info/METADATA", "Name: bittensor\nVersion: 99.0\n")
    assert re.match("failed: .*UnsupportedLibrary", doctor("--python", sys.executable)["library"])
    # A release with an endpoint of its own.
    doctor.file("site/bittensor.py", f"import socket; socket.create_connection({doctor.proxy.server_address})")
    assert re.match("failed: .*allows no connection", doctor("--python", sys.executable)["library"])


def test_library_is_not_blamed_for_a_refused_read(doctor: Doctor) -> None:
    doctor.world.chain.inject("rate_limit", per_second=0, code=-32004, retry_after=600, methods=["state_getMetadata"])
    checks = doctor("--python", python("substrate-interface"))
    assert re.match("blocked: the endpoint did not answer .* try again", checks["library"])


WITH_KEY = """
import json, sys
from substrateinterface import Keypair, SubstrateInterface
chain = SubstrateInterface(json.loads(sys.argv[-1])["url"])
call = chain.compose_call("SubtensorModule", "set_weights", dict(netuid=1, dests=[1], weights=[1], version_key=7))
chain.submit_extrinsic(chain.create_signed_extrinsic(call, Keypair.create_from_seed("{seed}")), {watch})
"""


@pytest.mark.parametrize("watch", [False, True])
def test_library_with_the_key_and_without_the_hook_cannot_submit(doctor: Doctor, watch: bool) -> None:
    program = doctor.file("program.py", WITH_KEY.format(seed=doctor.world.validator.seed.hex(), watch=watch))
    interpreter = doctor.file("python", f'#!/bin/sh\nexec {python("substrate-interface")} -I {program} "$@"')
    assert re.match("failed: .*Method not found", doctor("--python", interpreter)["library"])
    assert doctor.world.extrinsics(doctor.world.validator) == 0
    # The same program does submit to the chain's own port.
    output(interpreter, json.dumps({"url": doctor.world.chain.url}))
    until("the weights", lambda: doctor.world.chain.weights().get(0))


@pytest.mark.parametrize(
    ("limit", "accepted", "refusal"),
    [({"retry_after": 60}, 99, "-32005"), ({"code": 1008}, 100, "1008"), ({"http_only": True}, 150, "None")],
)
def test_measurement_of_the_limit_stops_at_the_first_refusal(doctor: Doctor, limit, accepted, refusal) -> None:
    doctor.world.chain.inject("rate_limit", per_window=100, **limit)
    command = [SIDECAR, "doctor", "--measure-limit", doctor.network[1], "--output=json"]
    done = subprocess.run(command, input="", capture_output=True, text=True, timeout=DEADLINE_S, check=True)

    result = json.loads(done.stdout)
    assert (result["accepted"], result["pause_seconds"]) == (accepted, limit.get("retry_after"))
    assert refusal in str(result["refusal"])
    assert len(doctor.proxy.requests) == min(accepted + 1, 150)
    assert "can pause all calls from this server's address" in done.stderr
    assert API_KEY not in done.stdout + done.stderr
