#!/bin/sh
# Checks whether this machine meets the requirements of a make target. Reports all missing requirements at once, each with a fix. Changes nothing.
#
# Usage: preflight.sh [GOAL]
#   build   `make demo`
#   quick   `make test`
#   up      `make up` without Docker, which is the default. kind.sh checks the requirements of CLUSTER=kind.
#   tests   The tests with a cluster. They need root and all packages, because they install nothing.
#
# Environment: CLUSTER, MYCELIUM_HOME, CARGO_TARGET_DIR.
set -u

root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
home=${MYCELIUM_HOME:-${HOME:-/root}/.cache/mycelium}
target=${CARGO_TARGET_DIR:-$root/target}
goal=${1:-up}
missing=0

miss() {
  missing=$((missing + 1))
  printf '  - %s\n      %s\n' "$1" "$2" >&2
}

have() { command -v "$1" >/dev/null 2>&1; }

# at_least HAVE WANT: compares version numbers
at_least() {
  [ "$(printf '%s\n%s\n' "$2" "$1" | sort -t. -k1,1n -k2,2n -k3,3n | head -n 1)" = "$2" ]
}

number() { sed -n 's/^[^0-9]*\([0-9][0-9.]*\).*/\1/p' | head -n 1; }

# installed PROGRAM: also searches the sbin directories, which are not in every PATH
installed() { have "$1" || [ -x "/usr/sbin/$1" ] || [ -x "/sbin/$1" ]; }

needs_cluster() { [ "$goal" = up ] || [ "$goal" = tests ]; }

case ${CLUSTER:-local} in
  local | kind) ;;
  *) miss "invalid value CLUSTER=$CLUSTER" 'choose CLUSTER=local (processes on this machine) or CLUSTER=kind (Docker)' ;;
esac

# ---- build -----------------------------------------------------------------------------------------
rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' "$root/Cargo.toml" | head -n 1)
if ! have cargo; then
  miss 'Rust is not installed (cargo)' "install Rust $rust or newer with rustup"
elif ! at_least "$(cd "$root" && cargo --version 2>/dev/null | number)" "$rust"; then
  miss "Rust $(cd "$root" && cargo --version 2>/dev/null | number) is too old: the minimum is $rust" 'rustup update stable'
fi
if ! have cc; then
  miss 'no C compiler (cc) is installed' 'apt-get install gcc libc6-dev'
elif ! echo '#include <stdio.h>' | cc -E - >/dev/null 2>&1; then
  miss 'the headers of the C library are not installed' 'apt-get install libc6-dev'
fi
if ! have python3; then
  miss 'Python is not installed (python3)' 'apt-get install python3-venv'
else
  at_least "$(python3 --version 2>&1 | number)" 3.10 || miss "$(python3 --version 2>&1) is too old: the minimum is 3.10" 'install a newer python3'
  python3 -c 'import ensurepip, venv' 2>/dev/null || miss 'the Python module venv is not installed' 'apt-get install python3-venv'
fi

# ---- runtime ---------------------------------------------------------------------------------------
if needs_cluster; then
  if [ "$(id -u)" -ne 0 ] && [ "$goal" = tests ]; then
    miss 'the tests with a cluster need root' 'run them as root, or run make test'
  elif [ "$(id -u)" -ne 0 ]; then
    have sudo || miss 'root is required to create containers and networks, and sudo is not installed' 'install sudo, or use CLUSTER=kind with Docker'
  elif ! unshare --net true 2>/dev/null; then
    miss 'root cannot create network namespaces here' 'use a virtual machine, or a privileged container'
  fi
  packages=
  for pair in containerd:containerd runc:runc iptables:iptables ipset:ipset catatonit:catatonit ip:iproute2; do
    installed "${pair%%:*}" || packages="$packages ${pair##*:}"
  done
  [ -x /usr/bin/python3 ] || packages="$packages python3"
  [ -x /usr/lib/cni/bridge ] || packages="$packages containernetworking-plugins"
  if ! have apt-get || ! have dpkg-deb; then
    miss 'this system is not Debian (no apt-get or dpkg-deb), and images are built from Debian packages' 'use Debian 12 or newer, or CLUSTER=kind with Docker'
  elif [ -n "$packages" ] && [ "$goal" = tests ]; then
    miss "packages are not installed:$packages" 'run make test-packages as root'
  elif [ -n "$packages" ]; then
    # If the package lists are empty, `up` runs `apt-get update`.
    if [ -n "$(apt-cache pkgnames containerd 2>/dev/null | head -n 1)" ]; then
      for package in $packages; do
        apt-cache policy "$package" 2>/dev/null | grep -q 'Candidate: [0-9]' ||
          miss "the package $package is not installed, and apt cannot find it" 'run apt-get update, or add the main component of Debian to the apt sources'
      done
    fi
  fi
  if [ "$(uname -s)" != Linux ]; then
    miss "this system is $(uname -s), and CLUSTER=local needs Linux" 'use a virtual machine with Debian'
  fi
fi

# ---- programs that only tests start ------------------------------------------------------------------
if [ "$goal" = quick ] || [ "$goal" = tests ]; then
  have git || miss 'git is not installed' 'apt-get install git'
  # The shell has a `kill` of its own.
  env kill -0 $$ 2>/dev/null || miss 'the program kill is not installed' 'apt-get install procps'
fi
if [ "$goal" = tests ]; then
  packages=
  for package in buildah chromium curl redis-server; do
    installed "$package" || packages="$packages $package"
  done
  [ -z "$packages" ] || miss "packages for the tests are not installed:$packages" 'run make test-packages as root'
fi

# ---- disk and memory ------------------------------------------------------------------------------
# The size in GB that each directory reaches, rounded up. The cache includes the downloads of cargo, pip, conda and Go.
case $goal in
  build) target_gb=5 home_gb=2 ;;
  quick) target_gb=8 home_gb=3 ;;
  up) target_gb=6 home_gb=8 ;;
  *) target_gb=9 home_gb=10 ;;
esac

# disk_of DIRECTORY: the free GB and the mount point of the disk on which the directory is or will be
disk_of() {
  folder=$1
  while [ ! -d "$folder" ]; do folder=$(dirname -- "$folder"); done
  df -Pk "$folder" | awk 'NR == 2 { print int($4 / 1048576), $6 }'
}

# growth_gb DIRECTORY GB: how much the directory must still grow to reach this size
growth_gb() {
  used=$(du -skx "$1" 2>/dev/null | awk '{ print int($1 / 1048576) }')
  echo $((${used:-0} < $2 ? $2 - ${used:-0} : 0))
}

# check_room GB DISK DIRECTORIES VARIABLES
check_room() {
  [ "${2%% *}" -ge "$1" ] ||
    miss "$1 GB of disk space are needed for $3, but only ${2%% *} GB are free" "free some space, or set $4 to a directory on a larger disk"
}

target_disk=$(disk_of "$target")
home_disk=$(disk_of "$home")
# Measuring the directories takes seconds, so it is left out if the disks have room for everything.
if [ "${target_disk%% *}" -lt $((target_gb + home_gb)) ] || [ "${home_disk%% *}" -lt $((target_gb + home_gb)) ]; then
  target_gb=$(growth_gb "$target" $target_gb)
  home_gb=$(growth_gb "$home" $home_gb)
  if [ "${target_disk#* }" = "${home_disk#* }" ]; then
    check_room $((target_gb + home_gb)) "$target_disk" "$target and $home" 'CARGO_TARGET_DIR or MYCELIUM_HOME'
  else
    check_room "$target_gb" "$target_disk" "$target" CARGO_TARGET_DIR
    check_room "$home_gb" "$home_disk" "$home" MYCELIUM_HOME
  fi
fi
memory=$(awk '/^MemTotal:/ { print int($2 / 1048576) }' /proc/meminfo 2>/dev/null || echo 99)
[ "$memory" -ge 3 ] || miss "the machine has $memory GB of memory, but 4 GB are required" 'use a larger machine'

if [ "$missing" -gt 0 ]; then
  if needs_cluster; then
    echo "cannot start a cluster: $missing missing, see the list above" >&2
    echo 'make demo runs a subnet without root, Debian or Kubernetes' >&2
  else
    echo "cannot build Mycelium: $missing missing, see the list above" >&2
  fi
  exit 1
fi
