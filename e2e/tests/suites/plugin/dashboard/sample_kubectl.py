#!/usr/bin/env python3
"""Stands in for kubectl, and answers the dashboard's reads with an invented fleet. `screenshot.py` uses it."""

import json
import random
import sys
import time
from datetime import datetime, timezone
from typing import Any

NOW = int(time.time())
BLOCK = 7_206_900
BLOCK_S = 12
EPOCH_S = 360 * BLOCK_S
HOTKEY = "5GrwvaEF5zXb26Fz9rcQpDWS57CtERHpNehXCPcNoHGKutQY"
UID = 17
MINERS = range(20, 68)

# Netuid, alpha a day, the price of alpha in TAO, vtrust, and minutes since the last weights.
VALIDATORS = [
    (4, 612, 0.0412, 0.981, 12),
    (7, 1034, 0.0118, 0.967, 31),
    (13, 1420, 0.0254, 0.954, 49),
    (21, 388, 0.0093, 0.992, 8),
]

# On this subnet, a release does not set weights, so the last weights slowly lose their agreement with the consensus.
# The release is rolled back, and a later one works. The times are in epochs before now.
TROUBLED_NETUID = 13
BAD_RELEASE, ROLLBACK, GOOD_RELEASE = 92, 80, 52


def ago(seconds: int) -> str:
    """The time as Kubernetes writes it."""
    return datetime.fromtimestamp(NOW - seconds, timezone.utc).strftime("%Y-%m-%dT%H:%M:%SZ")


def validator(netuid: int, alpha: float, price: float, vtrust: float, weights_minutes: int) -> dict[str, Any]:
    """A working Validator with a week of history."""
    noise = random.Random(netuid)  # noqa: S311
    epochs = ""
    for age in reversed(range(140)):
        is_stale = netuid == TROUBLED_NETUID and ROLLBACK <= age < BAD_RELEASE
        trust = vtrust + noise.uniform(-0.008, 0.008) - (0.012 * (BAD_RELEASE - age) if is_stale else 0)
        earned = alpha * trust / vtrust * (1 - 0.0006 * age)
        epochs += f"{NOW - age * EPOCH_S},1,0,{earned:.1f},{earned * price:.2f},,,{trust:.4f},{vtrust - 0.01:.4f};"
    name = f"sn{netuid}-owner-hot"
    neuron = {
        "uid": UID,
        "coldkey": HOTKEY,
        "block": BLOCK,
        "registeredAtBlock": 1,
        "active": True,
        "validatorPermit": True,
        "stake": "1250000",
        "alphaStake": "1250000",
        **dict.fromkeys(["taoStake", "consensus", "dividends", "emission", "incentive"], "0"),
        "vtrust": f"{trust:.4f}",
        "alphaPerDay": f"{earned:.2f}",
        "taoPerDay": f"{earned * price:.4f}",
        "lastWeightsBlock": BLOCK - weights_minutes * 60 // BLOCK_S,
        "lastWeightsTime": ago(weights_minutes * 60),
        "weightsAgeBlocks": weights_minutes * 60 // BLOCK_S,
        "activityCutoffBlocks": 5000,
    }
    history = [
        {"revision": 2, "change": "Release", "result": "RolledBack", "time": ago(ROLLBACK * EPOCH_S)},
        {"revision": 3, "change": "Release", "result": "Proven", "time": ago(GOOD_RELEASE * EPOCH_S)},
    ]
    started = ago((GOOD_RELEASE + 1) * EPOCH_S)
    return {
        "kind": "Validator",
        "metadata": {"name": name, "namespace": "default", "uid": name},
        "spec": {"networkRef": {"name": f"netuid-{netuid}"}},
        "status": {
            "phase": "Working",
            "netuid": netuid,
            "hotkey": HOTKEY,
            "neuron": neuron,
            "pod": {"name": f"validator-{name}", "node": "server-1"},
            "history": history if netuid == TROUBLED_NETUID else [],
            "week": {"epochs": epochs, "pod": {"uid": name, "restarts": 0, "startedTime": started}},
        },
    }


def log() -> str:
    """The last lines of a validator's log."""
    lines = [f"{ago(15 * age)} INFO step {4829 - age}: scored {len(MINERS)} miners" for age in range(17)]
    return "\n".join(reversed(lines))


def answer(arguments: list[str]) -> str:
    """The output of a kubectl command. Lists that the picture does not show are empty."""
    if "config" in arguments:
        return "server-1\ndefault"
    if "logs" in arguments:
        return log()
    if any(argument.startswith("validators.") for argument in arguments):
        return json.dumps({"items": [validator(*row) for row in VALIDATORS]})
    if any("stats/summary" in argument for argument in arguments):
        load = {"cpu": {"usageNanoCores": 340_000_000}, "memory": {"workingSetBytes": 1900 << 20}}
        return json.dumps({"pods": [{"podRef": {"uid": "pod"}} | load]})
    if "weights" in arguments:
        return json.dumps({"block": BLOCK, "mechanism": 0, "rows": []})
    return json.dumps({"metadata": {"uid": "pod"}, "items": [], "nodes": [], "members": [], "submissions": []})


if __name__ == "__main__":
    print(answer(sys.argv[1:]))
