{{- /* After `--reuse-values` the defaults of values.yaml can be missing, so they are repeated here. */}}
{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
{{- $namespaces := $policy.namespaces | default .Values.operator.namespaces }}
{{- if not $namespaces }}
{{- fail "networkPolicy.namespaces is empty: list all namespaces with validators or miners, such as networkPolicy.namespaces={default}" }}
{{- end }}

{{- /* Sources and destinations. No rule names a port of the sidecar, so the rules hold for every `sidecar.httpPort` and `peerPort`. */}}
{{- $selectors := dict }}
{{- range list "operator" "gateway" "devchain" }}
{{- $_ := set $selectors . (dict "matchLabels" (include (printf "mycelium.%s.selector" .) $ | fromYaml)) }}
{{- end }}
{{- $hasNetwork := dict "key" "mycelium.network/network" "operator" "Exists" }}
{{- $_ := set $selectors "nodes" (dict "matchLabels" (dict "app.kubernetes.io/managed-by" "mycelium") "matchExpressions" (list $hasNetwork)) }}
{{- /* A download pod installs a commit, so it gets the egress of a node, and reaches no other part. */}}
{{- $_ := set $selectors "downloads" (dict "matchLabels" (dict "app.kubernetes.io/managed-by" "mycelium" "app.kubernetes.io/component" "download")) }}
{{- $places := dict "nodes" $namespaces "downloads" $namespaces }}
{{- $peers := dict }}
{{- range $part, $selector := $selectors }}
{{- $_ := set $places $part (get $places $part | default (list $.Release.Namespace)) }}
{{- $inNamespaces := dict "key" "kubernetes.io/metadata.name" "operator" "In" "values" (get $places $part) }}
{{- $_ := set $peers $part (dict "podSelector" $selector "namespaceSelector" (dict "matchExpressions" (list $inNamespaces))) }}
{{- end }}

{{- /* The parts that each part connects to. */}}
{{- $calls := dict "operator" (list "gateway" "nodes") "nodes" (list "gateway" "nodes") "gateway" list }}
{{- if .Values.devchain.enabled }}
{{- range $part := keys $calls }}
{{- $_ := set $calls $part (append (get $calls $part) "devchain") }}
{{- end }}
{{- $_ := set $calls "devchain" list }}
{{- end }}
{{- $_ := set $calls "downloads" list }}

{{- /*
Nodes have two kinds of policy. The operator labels each pod that has a policy of its own, in which it opens the published ports to the nodes in
`peer-namespaces`. So "isolated-nodes" admits no node. The other pods, which 0.3.0 or an earlier release created, accept nodes on all ports.
*/}}
{{- $policies := dict "isolated-nodes" "nodes" }}
{{- range $part := keys $calls }}{{ $_ := set $policies $part $part }}{{ end }}
{{- $selected := deepCopy $selectors }}
{{- range $name, $operator := dict "nodes" "DoesNotExist" "isolated-nodes" "Exists" }}
{{- $expressions := list $hasNetwork (dict "key" "mycelium.network/policy" "operator" $operator) }}
{{- $_ := set $selected $name (dict "matchLabels" $selectors.nodes.matchLabels "matchExpressions" $expressions) }}
{{- end }}

{{- range $name, $part := $policies }}
{{- $destinations := get $calls $part }}
{{- $isIsolated := eq $name "isolated-nodes" }}
{{- $sources := $policy.trustedPeers | default list }}
{{- range $source, $called := $calls }}
{{- if and (has $part $called) (not (and $isIsolated (eq $source "nodes"))) }}{{ $sources = append $sources (get $peers $source) }}{{ end }}
{{- end }}
{{- $ingress := list }}
{{- with $sources }}{{ $ingress = append $ingress (dict "from" .) }}{{ end }}
{{- if eq $part "nodes" }}
{{- range dig "publicPorts" (list 8091 9103) $policy }}
{{- $ingress = append $ingress (dict "ports" (list (dict "protocol" "TCP" "port" .))) }}
{{- end }}
{{- end }}
{{- $egress := list (dict "ports" (list (dict "protocol" "UDP" "port" 53) (dict "protocol" "TCP" "port" 53))) }}
{{- range $destinations }}{{ $egress = append $egress (dict "to" (list (get $peers .))) }}{{ end }}
{{- /* In a policy with both directions, kube-router lets the egress rules admit the selected pods to each other. */}}
{{- $directions := dict $name (list "Ingress" "Egress") }}
{{- if $isIsolated }}
{{- $directions = dict $name (list "Ingress") (printf "%s-egress" $name) (list "Egress") }}
{{- end }}
{{- range $namespace := get $places $part }}
{{- range $objectName, $types := $directions }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $.Release.Name }}-{{ $objectName }}
  namespace: {{ $namespace | quote }}
  labels: {{- include "mycelium.labels" $ | nindent 4 }}
  {{- if and $isIsolated (has "Ingress" $types) }}
  annotations:
    mycelium.network/peer-namespaces: {{ join "," $namespaces | quote }}
  {{- end }}
spec:
  podSelector: {{- get $selected $name | toYaml | nindent 4 }}
  policyTypes: [{{ join ", " $types }}]
  {{- if and $ingress (has "Ingress" $types) }}
  ingress: {{- toYaml $ingress | nindent 4 }}
  {{- end }}
  {{- if has "Egress" $types }}
  egress: {{- dig "egress" (list dict) $policy | concat $egress | toYaml | nindent 4 }}
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
