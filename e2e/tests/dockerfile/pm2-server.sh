#!/usr/bin/env bash
# Functions for the shell of `first_pages.rs`, which starts in the checkout. They create a server on which pm2 runs the subnets 7 and 8.
#
# Environment: HOME has the wallet, and `forge` with the repositories of git.example.
#   CHAIN         URL of the chain
#   CONTAINERD    socket of the cluster's only machine
#   MINER_IMAGE   image that stands for that of the subnet's miner
#   PM2           path of pm2
#   PYTHON        interpreter of an environment with bittensor 11
#   PYTHON_IMAGE  image that stands for the official one of that Python
#   SCORES        content of each validator's file

export CHECKOUT=$PWD PATH=$HOME/bin:$PATH K3S_DATA_DIR=$HOME/k3s PM2_DISABLE_VERSION_CHECK=true

owner() { git -C "$HOME/forge/public/subnet.git" -c user.name=owner -c user.email=owner@git.example "$@"; }

# The owner pushes a commit.
release() {
  sed -i 's/^QUERY_TIMEOUT_S/print("second release")\n&/' "$HOME/forge/public/subnet.git/neurons/validator.py" &&
    owner commit --quiet --all --message='Second release'
}

start_app() {
  pm2 start neurons/validator.py --name "sn$1" --interpreter .venv/bin/python -- \
    --netuid "$1" --wallet.name owner --wallet.hotkey hot --subtensor.network "$CHAIN" --interval 4
}

start_validator() {
  local directory=$HOME/.bittensor/miners/owner/hot/netuid$1/validator
  mkdir -p "$directory"
  echo "$SCORES" >"$directory/scores.json"
  git clone --quiet http://git.example/public/subnet.git "$HOME/subnet-$1"
  cd "$HOME/subnet-$1" || return
  ln -s "${PYTHON%/bin/*}" .venv
  # The cluster has no package index, so the image has the wheels.
  echo UV_OFFLINE=1 >.env
  start_app "$1"
}

create_server() (
  set -e
  mkdir -p "$HOME/bin" "$HOME/forge/public/subnet.git" "$HOME/.pm2"
  # Without this file, the first command of pm2 looks for a newer version.
  touch "$HOME/.pm2/touch"
  ln -s "$PM2" "$HOME/bin/pm2"
  # The command of k3s that the installer uses.
  cat >"$HOME/bin/k3s" <<SCRIPT
#!/bin/sh
export KUBECONFIG=$KUBECONFIG CONTAINERD_ADDRESS=$CONTAINERD
exec "\$@"
SCRIPT
  chmod +x "$HOME/bin/k3s"
  version=$("$PYTHON" -c 'import sys; print(*sys.version_info[:2], sep=".")')
  k3s ctr --namespace k8s.io images tag "$PYTHON_IMAGE" "docker.io/library/python:$version"
  k3s ctr --namespace k8s.io images tag "$MINER_IMAGE" registry.example/my-subnet/miner:1.0

  cp -r e2e/subnet/v11 "$HOME/forge/public/subnet.git/neurons"
  echo bittensor >"$HOME/forge/public/subnet.git/requirements.txt"
  owner init --quiet --initial-branch=main
  owner add .
  owner commit --quiet --message='First release'
  start_validator 7
  start_validator 8
)
