#!/usr/bin/env bash
# `make up CLUSTER=kind` and `make down`: runs the quickstart in a kind cluster. Docker compiles everything, so this needs
# neither Rust nor root. e2e/README.md describes the variables.
#
# The script must also run on macOS, with bash 3.2 and the BSD versions of sed and grep.
#
# Usage: kind.sh up|down
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
builder=docker
# shellcheck source=charts/images.sh
. "$root/charts/images.sh"

# How long the validators may take to start, and the chain to reveal their weights.
TIMEOUT=5m
# How long every validator may take to set weights, and an epoch to pay the miners.
SETTLE_SECONDS=60
# Cargo starts a compiler for each core, and each takes up to 1.8 GB beside the running control plane.
MEMORY_GB_MIN=6

name=${MYCELIUM_CLUSTER_NAME:-mycelium}
nodes=${NODES:-1}
home=${MYCELIUM_HOME:-$HOME/.cache/mycelium}
suffix=-$name
[ "$name" != mycelium ] || suffix=
# A separate file, so that the current context of the user's own kubeconfig never changes.
export KUBECONFIG=$home/kind.kubeconfig$suffix

quickstart() { kubectl --namespace quickstart "$@"; }

check_settings() {
  [[ $name =~ ^[a-z0-9][a-z0-9-]{0,14}$ ]] ||
    fail "MYCELIUM_CLUSTER_NAME \`$name\` is invalid: use up to 15 lowercase letters, digits and inner dashes"
  [[ $nodes =~ ^([1-9]|1[0-9]|20)$ ]] || fail "NODES \`$nodes\` is invalid: choose a number from 1 to 20"
  [[ $home == /* ]] || fail "MYCELIUM_HOME \`$home\` is not absolute: use an absolute path"
  [ ! -e "$home/cluster$suffix/state.json" ] || fail "a local cluster is running: run \`make down\` before you use CLUSTER=kind"
}

check_tools() {
  local tool missing=''
  for tool in docker kind kubectl helm; do
    have $tool || missing="$missing $tool"
  done
  [ -z "$missing" ] || fail "CLUSTER=kind needs programs that are not in PATH:$missing. Install them, or use CLUSTER=local"
  check_kind_version
  use_docker
}

# Only a warning, because fewer cores or swap can make up for it.
check_memory() {
  local bytes
  bytes=$(docker info --format '{{.MemTotal}}') || return 0
  if [[ $bytes =~ ^[0-9]+$ ]] && [ "$bytes" -lt $((MEMORY_GB_MIN * 1000 ** 3)) ]; then
    say "warning: Docker has only $((bytes / 1000 ** 2)) MB of memory, so the compiler may be killed: give it at least $MEMORY_GB_MIN GB." \
      'In Docker Desktop, the limit is under Settings > Resources'
  fi
}

create_cluster() {
  local clusters node
  clusters=$(kind get clusters)
  if grep -qx "$name" <<<"$clusters"; then
    kind export kubeconfig --name "$name"
    kubectl get --raw /readyz >/dev/null || fail "the kind cluster does not respond: run \`make down\`, then \`make up CLUSTER=kind\`"
    return
  fi
  {
    cat "$root/kind-config.yaml"
    for ((node = 1; node < nodes; node++)); do
      echo '  - role: worker'
      grep '^ *image:' "$root/kind-config.yaml"
    done
  } | kind create cluster --name "$name" --config - --wait 3m ${KIND_IMAGE:+--image "$KIND_IMAGE"}
}

# load_image TARGET: the examples use the tag `dev`. The quickstart gets a tag from the content, so that changed code replaces its pods.
load_image() {
  local image=localhost/mycelium/$1
  build_image "$1" "$image" dev
  load_into_kind "$name" "$image:dev" "$image:$id"
  echo "s|$image:dev|$image:$id|" >>"$scratch/tags.sed"
}

# Docker builds the plugin for Linux. Where that program cannot run, as on macOS, a wrapper runs it in the kind node.
install_plugin() {
  local plugin=$scratch/kubectl-mycelium node=$name-control-plane
  build_target plugin --output "$scratch"
  if ! "$plugin" --version >/dev/null 2>&1; then
    docker cp "$plugin" "$node:/usr/local/bin/"
    cat >"$plugin" <<SH
#!/bin/sh
[ -t 0 ] && [ -t 1 ] && terminal=--tty || terminal=
exec docker exec --interactive \$terminal --env KUBECONFIG=/etc/kubernetes/admin.conf $node kubectl-mycelium "\$@"
SH
    say 'The plugin runs inside the kind node, so it cannot serve the dashboard or use files on this machine.'
  fi
  rm -f "$home/bin/kubectl-mycelium"
  install -m 755 "$plugin" "$home/bin/"
}

install_charts() {
  {
    cat "$root/e2e/quickstart.values.yaml"
    echo '  genesis: |'
    sed 's/^/    /' "$root/e2e/quickstart.genesis.json"
  } >"$scratch/values.yaml"
  REGISTRY=kind BUILDER=docker VALUES=$scratch/values.yaml "$root/charts/install.sh" >/dev/null
}

# wait_for FLAGS...
wait_for() {
  quickstart wait --timeout=$TIMEOUT "$@" >/dev/null && return
  kubectl get pods --all-namespaces >&2
  fail "the quickstart did not start within $TIMEOUT. To see why, run: KUBECONFIG=$KUBECONFIG $home/bin/kubectl-mycelium status -A"
}

show_weights() {
  local validator uid
  say 'Waiting for the validators and miners to start, and for the chain to reveal their weights'
  wait_for validators,miners --all --for=condition=Ready
  for validator in val-sn2 val-sn3; do
    wait_for "validator/$validator" --for='jsonpath={.status.watchdog.proof}=Weights'
    uid=$(quickstart get "validator/$validator" --output='jsonpath={.status.neuron.uid}')
    printf '\nRevealed weights of %s:\n' "$validator"
    quickstart exec "validator-$validator" --container=sidecar -- mycelium-sidecar weights "--uid=$uid"
  done
}

# The chain starts before the pods, so weights are late and miners unpaid at first. A problem that remains is real, and is shown.
show_status() {
  local deadline=$((SECONDS + SETTLE_SECONDS)) problems='--output=jsonpath={.items[*].status.problems[*].reason}'
  while [ $SECONDS -lt $deadline ] && [ -n "$(quickstart get validators,miners "$problems")" ]; do
    sleep 2
  done
  printf '\n$ kubectl mycelium status -A\n'
  "$home/bin/kubectl-mycelium" status --all-namespaces </dev/null
}

up() {
  # An earlier `make up` may have installed kubectl and Helm there.
  PATH=$PATH:$home/bin
  check_settings
  check_tools
  check_memory
  mkdir -p "$home/bin"
  make_scratch
  export BUILD_FLAGS="--build-arg=PROFILE=${PROFILE:-dev} ${BUILD_FLAGS:-}"

  create_cluster
  say 'Compiling Mycelium in Docker. From scratch, this takes 10 to 25 minutes on two cores.'
  install_plugin
  load_image devchain
  load_image example
  load_image bittensor-11
  install_charts
  say 'Applying e2e/quickstart.yaml'
  sed -f "$scratch/tags.sed" "$root/e2e/quickstart.yaml" | kubectl apply --server-side --force-conflicts --filename -
  show_weights
  show_status
  cat <<TEXT

docs/tour.md explains what is running, and \`make down\` removes it. To add another validator:
  export KUBECONFIG="$KUBECONFIG" PATH="$home/bin:\$PATH"
  kubectl apply -f crds/examples/local-cluster.yaml
TEXT
}

down() {
  kind delete cluster --name "$name"
  rm -f "$KUBECONFIG"
}

case ${1:-} in
  up) up ;;
  down) down ;;
  *) fail "unknown command \`${1:-}\`: choose up or down" ;;
esac
