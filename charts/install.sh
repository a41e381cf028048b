#!/usr/bin/env bash
# `make install`: builds the images with the Dockerfile, pushes them, and installs or upgrades both charts in the current cluster.
# docs/reference/install.md describes the variables. The script must also run with the bash 3.2 of macOS.
#
# For k3s on this machine, it only builds, and `kubectl mycelium install` does the rest. Elsewhere that program is not at hand: a Mac
# cannot run what its Docker builds, and neither can a Linux with an older C library than the Dockerfile's.
set -euo pipefail
root=$(cd "$(dirname "$0")/.." && pwd)
# shellcheck source=charts/images.sh
. "$root/charts/images.sh"

KUBERNETES_MINOR_MIN=33
# Time for the nodes to pull and start the images.
TIMEOUT=5m

as_root() { if [ "$EUID" = 0 ]; then "$@"; else sudo "$@"; fi; }

check_registry() {
  local example='such as REGISTRY=registry.example/me'
  local format='^([A-Za-z0-9-]+(\.[A-Za-z0-9-]+)*)(:[0-9]+)?(/[a-z0-9]+([._-]+[a-z0-9]+)*)*$'
  registry=${REGISTRY:-}
  registry=${registry%/}
  [ -n "$registry" ] || fail "REGISTRY is not set: name a registry that you can push to and the cluster can pull from, $example, or REGISTRY=k3s for k3s on this machine"
  [[ $registry =~ $format ]] || fail "REGISTRY \`$registry\` must be a host and a lowercase path, without a scheme or a tag, $example"
  prefix=$registry
  case ${registry%%/*} in
    *.* | *:* | localhost) ;;
    *)
      [[ $registry == kind || $registry == k3s ]] || fail "REGISTRY \`$registry\` has no host: add it, $example, or docker.io/USER for Docker Hub"
      prefix=localhost/mycelium
      ;;
  esac
}

# The command `docker` can be a client without an engine, or another name of Podman.
docker_works() { docker info >/dev/null 2>&1 && [[ $(docker --version) == Docker* ]]; }

check_builder() {
  local field processor
  builder=${BUILDER:-}
  if [ -z "$builder" ]; then
    if docker_works; then builder=docker
    elif have podman; then builder=podman
    elif have buildah; then builder=buildah
    elif have docker; then builder=docker # The checks below show Docker's own error.
    else fail 'no image builder found: install Docker, Podman or buildah'; fi
  fi
  case $builder in
    docker)
      use_docker
      field=.Architecture
      ;;
    podman) field=.Host.Arch ;;
    buildah) field=.host.arch ;;
    *) fail "BUILDER \`$builder\` is unknown: choose docker, podman or buildah" ;;
  esac
  processor=$("$builder" info --format "{{$field}}") || fail "\`$builder info\` failed: start $builder, or choose another BUILDER"
  # Without BUILDPLATFORM, buildah 1.28 takes the compiler for the cluster's processor. Podman contains buildah.
  [ "$builder" = docker ] || build=("$builder" build --layers "--build-arg=BUILDPLATFORM=linux/$processor")
  if [ "$registry" = kind ]; then
    { have kind && [ "$builder" = docker ]; } || fail 'REGISTRY=kind needs kind and Docker: install them, or name a registry'
    check_kind_version
  fi
}

# The current context can change during the build, so each command names it.
kube() { kubectl --context "$context" --request-timeout=30s "$@"; }

check_cluster() {
  local format='"gitVersion": *"v(1\.([0-9]+))' version tool
  for tool in kubectl helm; do
    have $tool || fail "$tool is not installed: install it, and add it to PATH"
  done
  context=$(kubectl config current-context) || fail 'kubectl has no current context: choose one with kubectl config use-context, or set KUBECONFIG'
  [[ $registry != kind || $context == kind-* ]] || fail "REGISTRY=kind needs a kind cluster, but the context is \`$context\`: name a registry"
  version=$(kube get --raw /version) || fail "the cluster \`$context\` does not respond: check it with kubectl cluster-info"
  [[ $version =~ $format ]] || fail "the cluster \`$context\` did not report its Kubernetes version: check it with kubectl version"
  kubernetes=${BASH_REMATCH[1]}
  [ "${BASH_REMATCH[2]}" -ge $KUBERNETES_MINOR_MIN ] ||
    fail "the cluster \`$context\` runs Kubernetes $kubernetes: upgrade it to 1.$KUBERNETES_MINOR_MIN or newer"
  kube auth can-i --quiet --all-namespaces create customresourcedefinitions ||
    fail "you cannot create custom resource definitions in \`$context\`: use the credentials of an administrator"

  platform=${PLATFORM:-$(kube get nodes --output='jsonpath={range .items[*]}linux/{.status.nodeInfo.architecture}{"\n"}{end}' | sort -u | xargs)}
  case $platform in
    linux/amd64 | linux/arm64) ;;
    *) fail "cannot build one image for the architectures \`$platform\`: set PLATFORM to linux/amd64 or linux/arm64, and run Mycelium on the matching Kubernetes nodes" ;;
  esac
}

# Without a registry, only the machine that builds the images has them.
check_k3s() {
  local nodes own uids='--output=jsonpath={.items[*].metadata.uid}'
  k3s=$(command -v k3s) || fail 'REGISTRY=k3s needs k3s on this machine: run the command on the server, or name a registry'
  nodes=$(kube get nodes "$uids")
  [[ $nodes != *' '* ]] || fail "REGISTRY=k3s loads the images on only one machine, but \`$context\` has several: name a registry"
  own=$(as_root env -u KUBECONFIG "$k3s" kubectl get nodes "$uids") || fail 'k3s does not respond: check it with systemctl status k3s'
  [ "$nodes" = "$own" ] || fail "the cluster \`$context\` is not the k3s cluster on this machine: choose that cluster, or name a registry"
}

# owner OBJECT: name and namespace of the Helm release that has created it, or nothing
owner() {
  local annotation='.metadata.annotations.meta\.helm\.sh/release'
  kube get "$1" --ignore-not-found --output="jsonpath={$annotation-name} {$annotation-namespace}"
}

# An earlier installation keeps its names. Helm would refuse to take its objects into another release.
find_releases() {
  local found
  found=$(owner clusterrole/mycelium-operator)
  read -r release namespace <<<"$found"
  action=${release:+upgrade}
  # The Network outlives its release.
  if [ -z "$release" ]; then
    found=$(owner networks.mycelium.network/default 2>/dev/null || true)
    read -r release namespace <<<"$found"
  fi
  release=${release:-mycelium} namespace=${namespace:-mycelium-system}
  found=$(owner crd/validators.mycelium.network)
  read -r crds_release crds_namespace <<<"$found"
  crds_release=${crds_release:-mycelium-crds} crds_namespace=${crds_namespace:-$namespace}
}

# Prints the last revision that the cluster did not reject. A revision that only failed while Helm waited for its pods is in effect.
accepted_revision() {
  helm history "$release" --kube-context "$context" --namespace "$namespace" | awk -F '\t' '
    $1 + 0 && ($3 !~ /failed/ || /context deadline exceeded|context canceled|timed out waiting|not ready/) { last = $1 + 0 }
    END { print last }'
}

# chart COMMAND...: runs Helm on the chart `mycelium` with the earlier values, the new ones, and the images.
# `--reuse-values` would also keep the defaults of the earlier chart, and `helm template` does not have it.
chart() {
  local earlier='' revision=''
  if [ -n "$action" ]; then
    revision=$(accepted_revision) || return
  fi
  if [ -n "$revision" ]; then
    earlier=$(helm get values "$release" --revision "$revision" --kube-context "$context" --namespace "$namespace" --output=yaml) || return
  fi
  helm "$@" "$release" "$root/charts/mycelium" --kube-context "$context" --namespace "$namespace" \
    --values - ${VALUES:+--values "$VALUES"} ${SET:+--set "$SET"} "${images[@]}" <<<"$earlier"
}

# Renders the chart, which finds wrong values and shows the images that it needs.
check_values() {
  local manifest part
  images=()
  for part in operator sidecar devchain; do
    images+=("--set-string=$part.image.repository=$prefix/$part")
  done
  manifest=$(chart template --kube-version "$kubernetes.0") ||
    fail "Helm rejected the chart values: correct SET or VALUES, such as SET='gateway.endpoints={wss://my-node.example},network.netuid=1'"
  parts=(operator sidecar)
  [[ $manifest != *"$prefix/devchain:"* ]] || parts+=(devchain)
}

# save IMAGE FILE
save() { if [ "$builder" = buildah ]; then buildah push "$1" "docker-archive:$2:$1"; else "$builder" save --output "$2" "$1"; fi; }

# load_into_k3s IMAGE FILE: the kubelet deletes unused images when the disk fills, and nothing could pull these again.
# k3s protects the images whose archives are in its directory. It reads new ones only after a delay.
load_into_k3s() {
  local archive=$scratch/$2
  save "$1" "$archive" &&
    as_root "$k3s" ctr --namespace k8s.io images import "$archive" &&
    as_root install -D -m 644 "$archive" "${K3S_DATA_DIR:-/var/lib/rancher/k3s}/agent/images/$2"
}

# build_part PART: sets `name` and `id`
build_part() {
  name=$prefix/$1
  build_image "$1" "$name" build
}

commit() { git -C "$root" describe --always --dirty 2>/dev/null || echo checkout; }

# Leaves both programs in target/programs. Returns if the plugin cannot run here.
hand_over() {
  local programs=${CARGO_TARGET_DIR:-$root/target}/programs plugin options part
  plugin=$programs/kubectl-mycelium
  case $(uname -sm 2>/dev/null) in
    'Linux x86_64') platform=linux/amd64 ;;
    'Linux aarch64') platform=linux/arm64 ;;
    *) return 0 ;;
  esac
  say 'The first build takes a long time. Nothing is installed until it finishes.'
  build_target plugin --output "$programs"
  "$plugin" --version >/dev/null 2>&1 || return 0
  read -ra options <<<"install ${INSTALL_FLAGS:-}"
  options+=(${VALUES:+--values "$VALUES"} ${SET:+--set "$SET"} "--description=$(commit)")
  # Finds mistakes before the long part of the build. This name needs no images, and is never installed.
  "$plugin" "${options[@]}" --check --registry "$prefix" | sed '/^$/,$d' ||
    fail 'nothing was installed: see the output above. If it suggests a flag, pass it in INSTALL_FLAGS, such as INSTALL_FLAGS=--pod-network=10.52.0.0/15'
  # The values that are installed can need the development chain too.
  parts=(operator sidecar)
  if [[ ${SET:-} == *devchain* ]] || grep -qs devchain "${VALUES:-/dev/null}" ||
    kubectl get deployments --all-namespaces --output=name --selector=app.kubernetes.io/component=devchain 2>/dev/null | grep -q .; then
    parts+=(devchain)
  fi
  for part in "${parts[@]}"; do
    build_part "$part"
    save "$name:$id" "$scratch/$part.tar" >&2
    options+=(--images "$scratch/$part.tar")
  done
  build_target programs --output "$programs"
  # Only a new k3s is a question.
  ! have k3s || options+=(--yes)
  "$plugin" "${options[@]}"
  exit
}

# publish PART
publish() {
  build_part "$1"
  if [ "$registry" = kind ]; then
    load_into_kind "${context#kind-}" "$name:$id"
  elif [ "$registry" = k3s ]; then
    load_into_k3s "$name:$id" "mycelium-$1-$id.tar" >&2 ||
      fail "cannot load $name:$id into k3s: see the output above, and repeat the command, which reuses the build"
  else
    "$builder" push "$name:$id" >&2 ||
      fail "cannot push $name:$id: run \`$builder login ${registry%%/*}\` and repeat the command, which reuses the build. The cluster was not changed"
  fi
  images+=("--set-string=$1.image.repository=$name,$1.image.tag=$id")
}

check_registry
check_builder
make_scratch
[ "$registry" != k3s ] || hand_over
[ -z "${INSTALL_FLAGS:-}" ] || fail "INSTALL_FLAGS \`$INSTALL_FLAGS\` needs REGISTRY=k3s and a plugin that runs on this machine: remove the variable"
check_cluster
[ "$registry" != k3s ] || check_k3s
find_releases
check_values
server=$(kube config view --minify --output='jsonpath={.clusters[0].cluster.server}')
say "Cluster: $context at $server, Kubernetes $kubernetes"
say "Release: ${action:-install} $release in the namespace $namespace"
say "Images:  ${parts[*]} for $platform, with $builder, to $registry"
say 'The first build takes a long time. The cluster is not changed until it finishes.'

images=()
for part in "${parts[@]}"; do
  publish "$part"
done

upgrade=(upgrade --install --create-namespace --timeout "$TIMEOUT")
helm "${upgrade[@]}" --wait "$crds_release" "$root/charts/mycelium-crds" --kube-context "$context" --namespace "$crds_namespace" >/dev/null
# With `--wait`, Helm 4 would also wait for the chart's Network, which is not ready while its validators are stopped.
chart "${upgrade[@]}" --description "$(commit)" || fail "Helm could not apply the release $release: see its error above"
say "Waiting up to $TIMEOUT for the pods in $namespace"
if ! kubectl --context "$context" rollout status deployment --namespace "$namespace" --selector "app.kubernetes.io/instance=$release" --timeout "$TIMEOUT" >&2; then
  kube get pods --namespace "$namespace" >&2
  fail "the release $release is not ready. If a gateway runs but is not ready, check gateway.endpoints. If pods cannot pull their image, see docs/reference/install.md"
fi
