"""A user follows docs/without-kubernetes.md for two subnets of one hotkey. A shell function replaces systemd."""

import json
import os
import re
import subprocess
from pathlib import Path

import pytest

from world import ROOT, SIDECAR, SUBNET, python, until

PAGE = (ROOT / "docs/without-kubernetes.md").read_text()
PRELUDE = """
sudo() { "$@"; }
useradd() { :; }
systemctl() {
  if [ "$1" = disable ]; then kill "$(cat ~/"$3".pid)"; return; fi
  mkdir -p ~/run/mycelium/"${3#*@}"
  ${EXEC_START//%i/${3#*@}} --lease-file ~/lease >~/"$3".log 2>&1 &
  echo $! >~/"$3".pid
}
"""


class Reader:
    def __init__(self, world):
        self.home = world.directory
        programs = [Path(os.environ["PM2"]).parent, Path(SIDECAR).parent, python("bittensor-11").parent]
        self.own = {
            "finney": world.endpoint,
            "neurons/": f"{SUBNET}/v11/",
            "~my-user": "~",
            "/usr/local/bin/": "",
            "/run/": f"{self.home}/run/",
            "/etc/": f"{self.home}/etc/",
            "/var/lib/": f"{self.home}/lib/",
            "-o mycelium ": "",
            "-o my-user ": "",
        }
        # Without this file, the first command of pm2 looks for a newer version.
        (self.home / ".pm2").mkdir(parents=True, exist_ok=True)
        (self.home / ".pm2/touch").touch()
        self.env = {
            "HOME": str(self.home),
            "PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]]),
            "PM2_DISABLE_VERSION_CHECK": "true",
            "EXEC_START": self.adapt(re.search(r"ExecStart=(.*)", PAGE.replace("\\\n", ""))[1]),
        }

    def adapt(self, text):
        for shown, own in self.own.items():
            text = text.replace(shown, own)
        return text

    def run(self, script, **variables):
        command = ["/bin/bash", "-ec", PRELUDE + script]
        ended = subprocess.run(command, env=self.env | variables, capture_output=True, text=True, check=False)
        assert ended.returncode == 0, ended.stdout + ended.stderr
        return ended.stdout

    def follow(self, start, end, netuid=1, **variables):
        blocks = re.findall(r"```sh\n(.*?)```", PAGE[PAGE.index(start) : PAGE.index(end)], re.DOTALL)
        script = "".join(block for block in blocks if not block.startswith("NETUID="))
        script = script.replace("--name validator", "--name $APP").replace(
            "--netuid 1", "--interval 2 --netuid $NETUID"
        )
        return self.run(self.adapt(script), NETUID=str(netuid), APP=f"app{netuid}", **variables)

    def until_new_weights(self, netuid):
        """Wait for weights since the program's last start."""
        log = self.home / f".pm2/logs/app{netuid}-out.log"
        log.write_text("")
        until(f"weights on {netuid}", lambda: '"weights", "success": true' in log.read_text())


@pytest.mark.long
def test_two_subnets_lose_the_key_and_get_it_back(world):
    reader = Reader(world)
    key = world.directory / ".bittensor/wallets/my-wallet/hotkeys/my-hotkey"
    key.parent.mkdir(parents=True)
    world.validator.write(key)
    try:
        for netuid in (1, 2):
            scores = world.directory / f".bittensor/miners/my-wallet/my-hotkey/netuid{netuid}/validator/scores.json"
            scores.parent.mkdir(parents=True)
            scores.write_text(json.dumps({world.miner.address: 5}))
            # Only the app has this variable, and the program ends without it.
            reader.follow("# Without", "## 1.", netuid, BT_CHAIN_ENDPOINT=world.endpoint)
            reader.until_new_weights(netuid)
        reader.follow("## 1.", "## 2.")
        for netuid in (1, 2):
            reader.follow("## 2.", "## 4.", netuid)
        reader.follow("## 5.", "## Go back")
        assert not key.exists()
        for netuid in (1, 2):
            reader.until_new_weights(netuid)
            assert "foreign_signer" not in reader.follow("## 4.", "## 5.", netuid)

        for netuid in (1, 2):
            reader.follow("## Go back", "## If something", netuid)
            reader.until_new_weights(netuid)
    finally:
        reader.run('pm2 kill; for file in ~/*.pid; do kill "$(cat "$file")" || true; done')
