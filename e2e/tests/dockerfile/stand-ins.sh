#!/usr/bin/env bash
# Creates stand-ins for the two base images of the Dockerfile, from Debian's packages and the Rust of this machine, so that no test
# needs Docker Hub. Prints the flags with which buildah uses them.
#
# The build sees the compiled code and the crates of this machine through overlays, so it compiles little and changes neither.
#
# Usage: stand-ins.sh MMDEBSTRAP CACHE SOURCE TARGET
#   CACHE   directory that keeps the root file system between runs
#   SOURCE  copy of the checkout, with the times of its files
#   TARGET  cargo's target directory of that checkout
set -euo pipefail
mmdebstrap=$1 cache=$2 source=$3 target=$4
exec 3>&1 >&2

# Compiled build scripts need the C library of this machine.
suite=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)
root=$cache/stand-in-$suite.tar
if [ ! -e "$root" ]; then
  mkdir -p "$cache"
  "$mmdebstrap" --variant=apt --include=passwd --format=tar "$suite" "$root.draft"
  mv "$root.draft" "$root"
fi

container=$(buildah from scratch)
buildah add --quiet "$container" "$root" /
# Both images reach the package registries in the same way as this machine.
buildah copy --quiet "$container" /etc/ssl/certs/ca-certificates.crt /etc/ssl/machine.crt
[ ! -e /etc/pip.conf ] || buildah copy --quiet "$container" /etc/pip.conf /etc/pip.conf
buildah config --env PIP_CERT=/etc/ssl/machine.crt --env PATH=/usr/local/bin:/usr/sbin:/usr/bin "$container"
buildah commit --quiet "$container" localhost/stand-in/debian

# Cargo compiles a crate again if its path changes.
cargo_home=${CARGO_HOME:-$HOME/.cargo}
buildah run --network=host "$container" sh -c 'apt-get update && apt-get install --yes --no-install-recommends ca-certificates gcc libc6-dev'
buildah config --env "CARGO_HOME=$cargo_home" --env CARGO_NET_OFFLINE=true --env PATH=/rust/bin:/usr/local/bin:/usr/sbin:/usr/bin "$container"
buildah commit --quiet --rm "$container" localhost/stand-in/rust

echo --network=host --pull-never \
  --build-arg=BASE_IMAGE=localhost/stand-in/debian --build-arg=RUST_IMAGE=localhost/stand-in/rust \
  "--volume=$(rustc --print sysroot):/rust:ro" "--volume=$cargo_home/registry:$cargo_home/registry:O" \
  "--volume=$source:/cache/source:O" "--volume=$target:/cache/target:O" >&3
