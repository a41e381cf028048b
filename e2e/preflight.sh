#!/bin/sh
# Checks whether this machine meets the requirements of `make up`. Reports all missing requirements at once, each with a fix. Changes nothing.
#
# With the argument `build`, it checks only what `make demo` needs, and with `quick` also what `make test` needs.
#
# With the argument `tests`, it also requires root, the packages that `make up` installs and those that only tests use,
# because tests install nothing.
#
# Environment: CLUSTER (local or kind), MYCELIUM_HOME, CARGO_TARGET_DIR.
set -u

root=$(CDPATH='' cd -- "$(dirname -- "$0")/.." && pwd)
home=${MYCELIUM_HOME:-${HOME:-/root}/.cache/mycelium}
target=${CARGO_TARGET_DIR:-$root/target}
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

# free_gb DIRECTORY: free space where the directory is or will be
free_gb() {
  folder=$1
  while [ ! -d "$folder" ]; do folder=$(dirname -- "$folder"); done
  df -Pk "$folder" | awk 'NR == 2 { print int($4 / 1048576) }'
}

# installed PROGRAM: also searches the sbin directories, which are not in every PATH
installed() { have "$1" || [ -x "/usr/sbin/$1" ] || [ -x "/sbin/$1" ]; }

# ---- which cluster ------------------------------------------------------------------------------
kind=${CLUSTER:-}
case $kind in
  local | kind) ;;
  '')
    if [ -e "$home/cluster/state.json" ]; then kind=local
    elif [ -e "$home/kind.kubeconfig" ]; then kind=kind
    else kind=local; fi
    ;;
  *) miss "invalid value CLUSTER=$kind" 'choose CLUSTER=local (processes on this machine) or CLUSTER=kind (Docker)' ;;
esac
case ${1:-} in build | quick) kind=none ;; esac

# ---- build -----------------------------------------------------------------------------------------
rust=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' "$root/Cargo.toml" | head -n 1)
if ! have cargo; then
  miss 'Rust is not installed (cargo)' "install Rust $rust or newer with rustup"
elif ! at_least "$(cd "$root" && cargo --version 2>/dev/null | number)" "$rust"; then
  miss "Rust $(cd "$root" && cargo --version 2>/dev/null | number) is too old: the minimum is $rust" 'rustup update stable'
fi
if ! have cc; then
  miss 'no C compiler (cc) is installed' 'apt-get install gcc libc6-dev'
fi
if ! have python3; then
  miss 'Python is not installed (python3)' 'apt-get install python3 python3-venv python3-pip'
else
  at_least "$(python3 --version 2>&1 | number)" 3.10 || miss "$(python3 --version 2>&1) is too old: the minimum is 3.10" 'install a newer python3'
  python3 -c 'import ensurepip, venv' 2>/dev/null || miss 'the Python module venv is not installed' 'apt-get install python3-venv'
  python3 -m pip --version >/dev/null 2>&1 || miss 'pip is not installed' 'apt-get install python3-pip'
fi

# ---- runtime ---------------------------------------------------------------------------------------
# kind.sh checks the requirements of CLUSTER=kind.
if [ "$kind" = local ]; then
  if [ "$(id -u)" -ne 0 ] && [ "${1:-}" = tests ]; then
    miss 'the tests with a cluster need root' 'run them as root, or run make test'
  elif [ "$(id -u)" -ne 0 ]; then
    have sudo || miss 'root is required to create containers and networks, and sudo is not installed' 'install sudo, or use CLUSTER=kind with Docker'
  elif ! unshare --net true 2>/dev/null; then
    miss 'root cannot create network namespaces here' 'use a virtual machine, or a privileged container'
  fi
  packages=
  for pair in containerd:containerd runc:runc iptables:iptables catatonit:catatonit ip:iproute2; do
    installed "${pair%%:*}" || packages="$packages ${pair##*:}"
  done
  [ -x /usr/bin/python3 ] || packages="$packages python3"
  [ -x /usr/lib/cni/bridge ] || packages="$packages containernetworking-plugins"
  if ! have apt-get || ! have dpkg-deb; then
    miss 'this system is not Debian (no apt-get or dpkg-deb), and images are built from Debian packages' 'use Debian 12 or newer, or CLUSTER=kind with Docker'
  elif [ -n "$packages" ] && [ "${1:-}" = tests ]; then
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
if [ "${1:-}" = quick ] || [ "${1:-}" = tests ]; then
  have git || miss 'git is not installed' 'apt-get install git'
  # The shell has a `kill` of its own.
  env kill -0 $$ 2>/dev/null || miss 'the program kill is not installed' 'apt-get install procps'
fi
if [ "${1:-}" = tests ]; then
  packages=
  for package in buildah chromium curl redis-server; do
    installed "$package" || packages="$packages $package"
  done
  [ -z "$packages" ] || miss "packages for the tests are not installed:$packages" 'run make test-packages as root'
fi

# ---- disk and memory ------------------------------------------------------------------------------
# Measured: 1 GB of Go modules and compiled packages, 0.8 GB of programs, 1 GB of images and data per node, 6 GB of Rust.
room() { # DIRECTORY GB PURPOSE FIX
  free=$(free_gb "$1")
  [ "$free" -ge "$2" ] || miss "$3 needs $2 GB in $1, but only $free GB are free" "$4"
}
if [ "$kind" != none ] && [ ! -d "$home/programs" ]; then
  room "$home" 5 'the cluster' 'free some space, or set MYCELIUM_HOME to a directory with more space'
fi
if [ ! -d "$target/debug" ]; then
  room "$target" 8 'the build' 'free some space, or set CARGO_TARGET_DIR to a directory with more space'
fi
memory=$(awk '/^MemTotal:/ { print int($2 / 1048576) }' /proc/meminfo 2>/dev/null || echo 99)
[ "$memory" -ge 3 ] || miss "the machine has $memory GB of memory, but 4 GB are required" 'use a larger machine'

if [ "$missing" -gt 0 ]; then
  if [ "$kind" = none ]; then
    echo "cannot build Mycelium: $missing missing, see the list above" >&2
  else
    echo "cannot start a cluster: $missing missing, see the list above" >&2
    echo 'make demo runs a subnet without root, Debian or Kubernetes' >&2
  fi
  exit 1
fi
