#!/usr/bin/env bash
# Follows the install page with the files of a release, and waits until a validator has set weights on the development chain.
# On a machine without a cluster, this installs k3s. So run it only where that is wanted.
#
# Usage: first-weights.sh DIRECTORY|URL
set -euo pipefail
here=$(dirname "$0")

case $1 in
  *://*) curl --fail --silent --show-error "$1/install.sh" | MYCELIUM_URL=$1 sh ;;
  *) MYCELIUM_URL=$1 sh "$1/install.sh" ;;
esac
values=$(mktemp)
trap 'rm "$values"' EXIT
{ printf 'devchain:\n  enabled: true\n  genesis: |\n' && sed 's/^/    /' "$here/quickstart.genesis.json"; } >"$values"
kubectl-mycelium install --yes --values "$values"
[ ! -e ~/.kube/k3s.yaml ] || export KUBECONFIG=~/.kube/k3s.yaml

kubectl create secret generic first --from-literal="hotkey=$(grep --max-count=1 ss58Address "$here/quickstart.yaml")"
kubectl apply --filename - <<'YAML'
apiVersion: mycelium.network/v1alpha1
kind: Validator
metadata: { name: first }
spec:
  hotkeySecretRef: { name: first }
  state: { path: /data }
  template:
    spec:
      terminationGracePeriodSeconds: 1
      containers:
        - name: validator
          image: localhost/mycelium/example:dev
          args:
            - -c
            - |
              import time
              from mycelium.errors import MyceliumError
              from mycelium.sidecar import Sidecar
              while True:
                  try:
                      print(Sidecar().set_weights({3: 1.0}))
                      time.sleep(30)
                  except MyceliumError as error:
                      print(error)
                      time.sleep(3)
YAML
kubectl wait validator/first --for=jsonpath='{.status.watchdog.appliedBlock}' --timeout=5m || {
  kubectl mycelium why first
  exit 1
}
kubectl mycelium status
