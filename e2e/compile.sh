#!/bin/sh
# The steps of the Dockerfile that run in the image of Rust. Results go to /out.
#
# Usage: compile prepare|operator|sidecar|devchain|plugin|wheel
# Environment: TARGETARCH (amd64 or arm64), PROFILE.
set -eu

native=$(dpkg --print-architecture)
architecture=${TARGETARCH:-$native}
case $architecture in
  amd64) processor=x86_64 ;;
  arm64) processor=aarch64 ;;
  *) echo "error: there are no images for the processor $architecture: choose amd64 or arm64" >&2 && exit 1 ;;
esac
target=
[ "$architecture" = "$native" ] || target=$processor-unknown-linux-gnu

packages() {
  apt-get update
  apt-get install --yes --no-install-recommends "$@"
  rm -rf /var/lib/apt/lists/*
}

if [ "$1" = prepare ]; then
  packages rsync ${target:+"gcc-$(echo "$processor" | tr _ -)-linux-gnu" "libc6-dev-$architecture-cross"}
  [ -z "$target" ] || rustup target add "$target"
  useradd --uid 65532 --user-group --create-home mycelium
  # Downloaded crates stay in the cache too.
  [ -e "$CARGO_HOME/registry" ] || ln -s /cache/registry "$CARGO_HOME/registry"
  exit
fi

# Cargo compares times, and would keep the old program if a changed file is older than the cache, as in a second checkout. In this
# copy, exactly the changed files get a new time. Without rust-toolchain.toml, rustup downloads no tools for developers.
mkdir -p /cache/source /cache/registry /out
rsync --recursive --links --checksum --delete --delete-excluded --exclude=/rust-toolchain.toml /checkout/ /cache/source/
cd /cache/source

export CARGO_TARGET_DIR=/cache/target
if [ -n "$target" ]; then
  export CARGO_BUILD_TARGET="$target"
  export "CARGO_TARGET_$(echo "$target" | tr a-z- A-Z_)_LINKER=$processor-linux-gnu-gcc"
fi

if [ "$1" = wheel ]; then
  packages python3-venv
  python3 -m venv /venv
  /venv/bin/pip install --quiet --constraint python/requirements-build.txt maturin
  PATH=/venv/bin:$PATH maturin build --locked --profile "$PROFILE" --manifest-path python/Cargo.toml --compatibility linux --out /out
else
  program=mycelium-$1
  [ "$1" != plugin ] || program=kubectl-mycelium
  # With the whole workspace, a dependency has the same features for each program, and is compiled once.
  cargo build --locked --profile "$PROFILE" --workspace --bin "$program"
  cp "$CARGO_TARGET_DIR/$target/$(echo "$PROFILE" | sed 's/^dev$/debug/')/$program" /out/
fi
