#!/usr/bin/env bash
# The shell of `empty_cluster/install.rs`: a machine without a cluster, on which the installer of k3s reveals the local one.
#
# Environment: HOME is empty at first, KUBECONFIG is that of the local cluster, and CONTAINERD the socket of its only machine.

export PREFIX=$HOME/.local K3S_DATA_DIR=$HOME/k3s K3S_KUBECONFIG_OUTPUT=$HOME/k3s/k3s.yaml
export INSTALL_K3S_BIN_DIR=$HOME/stand-ins INSTALL_K3S_SYSTEMD_DIR=$HOME/units K3S_CONFIG_FILE=$HOME/k3s/config.yaml

if [ ! -d "$HOME/stand-ins" ]; then
  mkdir "$HOME/stand-ins"
  # Like k3s 1.37, this program acts by the name that it was called with, and puts its bundled tools first in a plugin's PATH.
  bundled=$HOME/.rancher/k3s/data/$(printf '%064d' 0)/bin
  mkdir -p "$bundled" "$HOME/units"
  ln -s /bin/false "$bundled/install"
  cat >"$HOME/k3s-program" <<SCRIPT
#!/bin/sh
case "\${0##*/} \$1" in
  'kubectl '*) KUBECTL_PATH=\$(readlink -f "\$0") PATH=$bundled:\$PATH exec $(command -v kubectl) "\$@" ;;
  'k3s ctr') CONTAINERD_ADDRESS=$CONTAINERD exec "\$@" ;;
  *) echo "k3s has no command \$1" >&2 && exit 3 ;;
esac
SCRIPT
  # Like the real installer, each run writes the unit from its own arguments.
  cat >"$HOME/get-k3s" <<SCRIPT
printf "\t'%s' \\\\\\\\\n" "\$@" >"$HOME/units/k3s.service"
cp "$KUBECONFIG" "$K3S_KUBECONFIG_OUTPUT"
echo "\$INSTALL_K3S_VERSION" >"$K3S_DATA_DIR/version"
install "$HOME/k3s-program" "$HOME/stand-ins/k3s"
ln -sf k3s "$HOME/stand-ins/kubectl"
SCRIPT
  # No request leaves the machine. The archive of Helm gets a wrong content.
  cat >"$HOME/stand-ins/curl" <<SCRIPT
#!/bin/bash
case "\$*" in *https://*) cp "$HOME/get-k3s" "\${@: -1}" ;; *) exec $(command -v curl) "\$@" ;; esac
SCRIPT
  printf '#!/bin/sh\nexit 1\n' >"$HOME/stand-ins/systemctl"
  chmod +x "$HOME/stand-ins/"*
  mkdir "$HOME/sysctl.d"
  echo 128 >"$HOME/inotify-limit"
fi
# The shell has its own mount namespace, so the kernel settings of the real machine do not change.
mount --bind "$HOME/sysctl.d" /etc/sysctl.d
mount --bind "$HOME/inotify-limit" /proc/sys/fs/inotify/max_user_instances
export PATH=$HOME/.local/bin:$HOME/stand-ins:$PATH
unset KUBECONFIG
[ ! -e "$HOME/.kube/k3s.yaml" ] || export KUBECONFIG=$HOME/.kube/k3s.yaml

# damaged_copy DIRECTORY: prints a directory in which the archive of the images has lost its end
damaged_copy() {
  mkdir "$HOME/damaged"
  cp "$1"/{SHA256SUMS,mycelium-images-*} "$HOME/damaged"
  truncate --size=-1 "$HOME/damaged"/mycelium-images-*
  echo "$HOME/damaged"
}

without_helm() {
  mkdir "$HOME/tools"
  ln -s "$(command -v cp)" "$HOME/tools"
  PATH=$HOME/.local/bin:$HOME/stand-ins:$HOME/tools "$@"
}

on_full_disk() {
  mkdir "$HOME/full"
  mount -t tmpfs -o size=1m none "$HOME/full"
  K3S_DATA_DIR=$HOME/full/k3s "$@"
}

# edit_release STATEMENT: runs Python on the variable `release`, which has the newest record of Helm
edit_release() {
  local secrets=(--namespace=mycelium-system '--selector=owner=helm,name=mycelium' --sort-by=.metadata.name)
  kubectl get secrets "${secrets[@]}" --output=json | python3 -c "
import gzip, json, sys
from base64 import b64decode, b64encode
secret = json.load(sys.stdin)['items'][-1]
release = json.loads(gzip.decompress(b64decode(b64decode(secret['data']['release']))))
$1
secret['data']['release'] = b64encode(b64encode(gzip.compress(json.dumps(release).encode()))).decode()
secret['metadata']['labels']['status'] = release['info']['status']
print(json.dumps(secret))" | kubectl replace --filename=-
}
