# shellcheck shell=bash
# Builds the images of the Dockerfile, and loads them into kind. `charts/install.sh` and `e2e/kind.sh` source this file.
# It must also work with the bash 3.2 of macOS.
#
# The caller sets `root` to the checkout, and `builder` to docker, podman or buildah. It may set `platform`.

# Earlier versions cannot load images into a kind node that runs containerd 2.
KIND_MINOR_MIN=27

say() { printf '%s\n' "$*" >&2; }
fail() { say "error: $*" && exit 1; }
have() { command -v "$1" >/dev/null; }

# Checks Docker, and sets the command that builds.
use_docker() {
  docker info >/dev/null ||
    fail 'cannot use Docker: see its error above. Start Docker, or if permission is denied, add your user to the group docker and log in again'
  docker buildx version >/dev/null || fail 'Docker has no buildx: install Docker 23 or newer with its buildx plugin'
  # An attestation would give an unchanged image a new id.
  build=(docker buildx build --provenance=false)
}

check_kind_version() {
  local format='^kind v(0\.([0-9]+)[^ ]*)'
  if [[ $(kind version) =~ $format ]] && [ "${BASH_REMATCH[2]}" -lt $KIND_MINOR_MIN ]; then
    fail "kind ${BASH_REMATCH[1]} is too old to load images into the cluster: install kind 0.$KIND_MINOR_MIN or newer"
  fi
}

# Sets `scratch` to a directory that is removed at the end. It is in the checkout, because Docker's snap package has its own /tmp.
make_scratch() {
  mkdir -p "${root:?}/target"
  # mktemp replaces the Xs with random characters, so that builds which run at the same time do not share files.
  scratch=$(mktemp -d "$root/target/images.XXXXXX")
  trap 'rm -rf "$scratch"' EXIT
}

# build_target TARGET FLAGS...
build_target() {
  local flags
  read -r -a flags <<<"${platform:+--platform=$platform} --build-arg=COMMIT=${MYCELIUM_COMMIT:-} ${BUILD_FLAGS:-}"
  say "Building $1"
  "${build[@]}" "${flags[@]}" --target "$@" "$root" >&2 || fail "cannot build $1: see the output above. Nothing was installed"
}

# build_image TARGET NAME TAG: builds NAME:TAG, and also tags it with `id`, which it sets.
# The id comes from the content, so exactly the changed images replace pods, also in a checkout with local changes.
build_image() {
  local load=''
  [ "${builder:?}" != docker ] || load=--load
  build_target "$1" $load --tag "$2:$3" --iidfile "$scratch/id"
  id=$(sed 's/^sha256://' "$scratch/id" | cut -c1-12)
  "$builder" tag "$2:$3" "$2:$id"
}

# load_into_kind CLUSTER IMAGE...
load_into_kind() { TMPDIR=$scratch kind load docker-image --name "$@" >&2; }
