# Extends the built-in roles `view`, `edit` and `admin`. They get no write access, because a Validator or Miner reserves a hotkey
# for the whole cluster and joins a Network that other namespaces share.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mycelium-view
  labels:
    {{- include "mycelium.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [mycelium.network]
    resources: [validators, miners]
    verbs: [get, list, watch]
