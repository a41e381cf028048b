{{- /* The operator has only the rights that it uses. It can read a Secret by name, but cannot list Secrets, and writes only its own. */}}
{{- define "mycelium.operator.rules" }}
  - apiGroups: [mycelium.network]
    resources: [validators, miners]
    verbs: [get, list, watch, patch]
  - apiGroups: [mycelium.network]
    resources: [validators/status, miners/status]
    verbs: [patch]
  - apiGroups: [""]
    resources: [pods, services, configmaps]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods/ephemeralcontainers]
    verbs: [patch]
  - apiGroups: [""]
    resources: [serviceaccounts, persistentvolumeclaims]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, patch]
  # The operator gives each sidecar the right to renew the Lease of its hotkey and subnet. Kubernetes only lets the operator grant
  # rights that the operator has, so the rule for Leases includes `update`, which the operator does not use.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles, rolebindings]
    verbs: [get, list, watch, create, patch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, patch, update]
  # Each sidecar gets the right to read its own pod's log. The last lines of a failed pod go into a Secret, and a policy below
  # keeps the operator from writing others.
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch]
{{- end }}
{{- $name := include "mycelium.operator.name" . }}
{{- $labels := include "mycelium.labels" . | nindent 4 }}
{{- $subject := dict "kind" "ServiceAccount" "name" $name "namespace" .Release.Namespace }}
# This name does not depend on the release, so Helm refuses a second installation. Two operators would undo each other's changes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: mycelium-operator
  labels: {{- $labels }}
rules:
  - apiGroups: [mycelium.network]
    resources: [networks]
    verbs: [get, list, watch, patch]
  - apiGroups: [mycelium.network]
    resources: [networks/status]
    verbs: [patch]
  - apiGroups: [mycelium.network]
    resources: [hotkeyreservations]
    verbs: [get, list, watch, create, delete]
  # Addresses of axons, failover, and the order of evictions.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # Failover must know whether a volume is bound to its machine.
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  {{- if not .Values.operator.namespaces }}
  {{- include "mycelium.operator.rules" . }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: mycelium-operator
  labels: {{- $labels }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: mycelium-operator
subjects: {{- list $subject | toYaml | nindent 2 }}
{{- range .Values.operator.namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-nodes
  namespace: {{ . }}
  labels: {{- $labels }}
rules:
  {{- include "mycelium.operator.rules" $ }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-nodes
  namespace: {{ . }}
  labels: {{- $labels }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-nodes
subjects: {{- list $subject | toYaml | nindent 2 }}
{{- end }}
---
# The leader election Lease of the operator's replicas, the key of the gateways, the URLs for notifications, and the record of what was sent.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, update]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ include "mycelium.gateway.identity" . }}]
    verbs: [get, create, patch]
  {{- with include "mycelium.notificationSecret" . }}
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ quote . }}]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [{{ $name }}-notifications]
    verbs: [get, create, patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- $labels }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects: {{- list $subject | toYaml | nindent 2 }}
---
# Kubernetes cannot limit a right to Leases with a prefix. Without this policy, the operator could also write the Leases of other
# programs and of Kubernetes nodes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: mycelium-operator-leases
  labels: {{- $labels }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [coordination.k8s.io]
        apiVersions: [v1]
        resources: [leases]
        operations: [CREATE, UPDATE]
  matchConditions:
    - name: operator
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ $name }}'
  validations:
    - expression: >-
        request.name.startsWith('signer-') ||
        (request.name == '{{ $name }}' && request.namespace == '{{ .Release.Namespace }}')
      message: the Mycelium operator may only write signing Leases and its own Lease
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: mycelium-operator-leases
  labels: {{- $labels }}
spec:
  policyName: mycelium-operator-leases
  validationActions: [Deny]
---
# The type of a Secret cannot change. So the operator can neither overwrite a key, nor create the token of a ServiceAccount.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: mycelium-operator-secrets
  labels: {{- $labels }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [secrets]
        operations: [CREATE, UPDATE]
  matchConditions:
    - name: operator
      expression: request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ $name }}'
  validations:
    - expression: >-
        (object.type == 'mycelium.network/last-lines' && request.name.endsWith('-last-lines')) ||
        (object.type == 'mycelium.network/gateway-identity' && request.name == '{{ include "mycelium.gateway.identity" . }}' &&
        request.namespace == '{{ .Release.Namespace }}')
      message: the Mycelium operator may only write the Secrets with the last lines of its pods, and the key of the gateways
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: mycelium-operator-secrets
  labels: {{- $labels }}
spec:
  policyName: mycelium-operator-secrets
  validationActions: [Deny]
