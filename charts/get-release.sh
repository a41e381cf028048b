#!/bin/sh
# Installs the programs of a release of Mycelium, kubectl-mycelium and mycelium-sidecar, after a check of their sums.
#
# Environment:
#   PREFIX        the programs go to PREFIX/bin. Default: /usr/local, with sudo if necessary
#   MYCELIUM_URL  address or directory of the files of the release. Default: its own address, or the directory of this script
set -eu

# `make dist` fills these in, and writes the result as install.sh.
version=''
url=''
registry=''

fail() { printf 'error: %s\n' "$*" >&2 && exit 1; }

# get NAME
get() {
  case $url in
    *://*) curl --fail --silent --show-error --location --proto-redir =https --retry 2 --connect-timeout 30 --output "$scratch/$1" --url "$url/$1" ;;
    *) cp "$url/$1" "$scratch/$1" ;;
  esac || fail "cannot get $url/$1, and nothing was installed: check the address, the connection and the free space"
}

sum() { if command -v sha256sum >/dev/null; then sha256sum; else shasum --algorithm 256; fi | cut -d ' ' -f 1; }

# unpack PROGRAM
unpack() {
  name=$1-$version-$platform.tar.gz
  wanted=$(awk -v name="$name" '$2 == name { print $1 }' "$scratch/SHA256SUMS")
  [ -n "$wanted" ] || fail "the release has no $name: build the programs from a checkout"
  get "$name"
  found=$(sum <"$scratch/$name")
  [ "$found" = "$wanted" ] || fail "$name has the SHA-256 sum $found, and not $wanted: try again. Nothing was installed"
  tar -xzf "$scratch/$name" -C "$scratch" "$1" || fail "cannot unpack $name, and nothing was installed: free some space, or set TMPDIR"
}

# place MODE FILE DIRECTORY: a full disk or a running program does not damage the file that is there
place() {
  { $sudo mkdir -p "$3" && $sudo install -m "$1" "$scratch/$2" "$3/.$2.new" && $sudo mv -f "$3/.$2.new" "$3/$2"; } ||
    fail "cannot write $3/$2: check your rights and the free space, or set PREFIX=\$HOME/.local"
}

# A script that arrives in part does nothing.
main() {
  [ -n "$version" ] || fail 'this is the template: run make dist, and then target/dist/install.sh'
  url=${MYCELIUM_URL:-$url}
  if [ -z "$url" ]; then
    url=$(dirname "$0")
    { [ -f "$0" ] && [ -f "$url/SHA256SUMS" ]; } || fail 'this release has no address: set MYCELIUM_URL to the address or directory of its files'
  fi
  case $url in *://*) url=${url%/} ;; *) url=$(cd "$url" && pwd) ;; esac
  platform=$(uname -sm | tr 'A-Z ' 'a-z-' | sed 's/x86_64/amd64/; s/aarch64/arm64/')

  prefix=${PREFIX:-/usr/local}
  sudo=
  if ! { mkdir -p "$prefix/bin" "$prefix/share/mycelium" 2>/dev/null && [ -w "$prefix/bin" ] && [ -w "$prefix/share/mycelium" ]; }; then
    command -v sudo >/dev/null || fail "you cannot write to $prefix: run this as root, or set PREFIX=\$HOME/.local"
    sudo=sudo
  fi

  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
  get SHA256SUMS
  unpack kubectl-mycelium
  unpack mycelium-sidecar
  # `kubectl mycelium install` gets the images from here.
  printf '%s\n' "$url" >"$scratch/url"
  printf '%s\n' "$registry" >"$scratch/registry"
  place 644 url "$prefix/share/mycelium"
  place 644 registry "$prefix/share/mycelium"
  place 755 mycelium-sidecar "$prefix/bin"
  place 755 kubectl-mycelium "$prefix/bin"

  echo "The programs of Mycelium $version are in $prefix/bin."
  case :$PATH: in *:"$prefix/bin":*) ;; *) echo "Add that directory to PATH." ;; esac
  echo 'Next: kubectl-mycelium install'
}

main
