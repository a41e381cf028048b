{{- define "mycelium.labels" -}}
app.kubernetes.io/name: mycelium
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "mycelium.monitoring.labels" -}}
{{ include "mycelium.labels" . }}
{{- with .Values.monitoring.labels }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "mycelium.operator.selector" -}}
app.kubernetes.io/name: mycelium
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: operator
{{- end }}

{{- define "mycelium.devchain.selector" -}}
app.kubernetes.io/name: mycelium
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: devchain
{{- end }}

{{- define "mycelium.gateway.selector" -}}
app.kubernetes.io/name: mycelium
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/component: gateway
{{- end }}

{{/* The gateway's endpoints that are not secret, separated by commas. After `--reuse-values`, `gateway` can be missing. */}}
{{- define "mycelium.gateway.endpoints" -}}
{{- $gateway := .Values.gateway | default dict }}
{{- if $gateway.endpoints }}
{{- join "," $gateway.endpoints }}
{{- else if and .Values.devchain.enabled (not (dig "endpointsSecret" "name" "" $gateway)) }}
{{- printf "ws://%s.%s.svc:9944" (include "mycelium.devchain.name" .) .Release.Namespace }}
{{- end }}
{{- end }}

{{/*
The gateway's endpoints that sidecars may use directly, separated by commas. Whoever impersonates a sidecar's endpoint can get any call
signed, so they must have TLS. The chart's development chain holds nothing of value.
*/}}
{{- define "mycelium.gateway.fallbacks" -}}
{{- $named := dig "endpoints" list (.Values.gateway | default dict) }}
{{- $fallbacks := list }}
{{- range include "mycelium.gateway.endpoints" . | splitList "," }}
{{- if or (hasPrefix "wss://" .) (contains "#id=" .) (not $named) }}{{ $fallbacks = append $fallbacks . }}{{ end }}
{{- end }}
{{- join "," $fallbacks }}
{{- end }}

{{/*
JSON list of the gateways. The standby has its own Service, because replicas behind one Service would share the clients, and each
would spend the whole budget of the endpoint. There is always a standby if the endpoints are secret, or if sidecars have no fallback.
*/}}
{{- define "mycelium.gateway.names" -}}
{{- $gateway := .Values.gateway | default dict }}
{{- $secret := dig "endpointsSecret" "name" "" $gateway }}
{{- $names := list }}
{{- if or $secret (include "mycelium.gateway.endpoints" .) }}
{{- $names = append $names (printf "%s-gateway" .Release.Name) }}
{{- if or $secret (dig "standby" true $gateway) (not (include "mycelium.gateway.fallbacks" .)) }}
{{- $names = append $names (printf "%s-gateway-standby" .Release.Name) }}
{{- end }}
{{- end }}
{{- toJson $names }}
{{- end }}

{{/* The addresses of the gateways, separated by commas. */}}
{{- define "mycelium.gateway.urls" -}}
{{- $urls := list }}
{{- range include "mycelium.gateway.names" . | fromJsonArray }}
{{- $urls = append $urls (printf "ws://%s.%s.svc:9944" . $.Release.Namespace) }}
{{- end }}
{{- join "," $urls }}
{{- end }}

{{/* The Secret in which the operator keeps the TLS key of the gateways. */}}
{{- define "mycelium.gateway.identity" -}}
{{ .Release.Name }}-gateway-identity
{{- end }}

{{/* Endpoints of Networks that name none, separated by commas: the gateways, and then the fallbacks. */}}
{{- define "mycelium.defaultEndpoints" -}}
{{- list (include "mycelium.gateway.urls" .) (include "mycelium.gateway.fallbacks" .) | compact | join "," }}
{{- end }}

{{- define "mycelium.operator.name" -}}
{{ .Release.Name }}-operator
{{- end }}

{{- define "mycelium.devchain.name" -}}
{{ .Release.Name }}-devchain
{{- end }}

{{/* Image reference. Argument: (list "operator" $). There is no default, because somebody else could publish an image under its name. */}}
{{- define "mycelium.image" -}}
{{- $part := first . }}
{{- $root := last . }}
{{- $image := (get $root.Values $part).image }}
{{- if not $image.repository }}
{{- fail (printf "%s.image.repository is empty: run `make install REGISTRY=registry.example/me`, which builds the images, or set it to your image" $part) }}
{{- end }}
{{- $image.repository }}:{{ $image.tag | default $root.Chart.AppVersion }}
{{- end }}

{{/* Security context of every container in this chart. */}}
{{- define "mycelium.securityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: { drop: [ALL] }
{{- end }}

{{- define "mycelium.podSecurityContext" -}}
runAsNonRoot: true
runAsUser: 65532
runAsGroup: 65532
fsGroup: 65532
seccompProfile: { type: RuntimeDefault }
{{- end }}

{{/*
Tolerations of a pod. Argument: those of the user. Kubernetes would leave the pod on a failed machine for five minutes.
These pods have no disruption budget, because any budget blocks the drain of a cluster's only machine.
*/}}
{{- define "mycelium.tolerations" -}}
{{- $all := . | default list }}
{{- range $taint := list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable" }}
{{- $tolerated := false }}
{{- range $all }}
{{- if and (eq (.key | default $taint) $taint) (eq (.effect | default "NoExecute") "NoExecute") }}
{{- $tolerated = true }}
{{- end }}
{{- end }}
{{- if not $tolerated }}
{{- $all = append $all (dict "key" $taint "operator" "Exists" "effect" "NoExecute" "tolerationSeconds" 10) }}
{{- end }}
{{- end }}
{{- toYaml $all }}
{{- end }}

{{- define "mycelium.imagePullSecrets" -}}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The lists `env`, `mounts` and `volumes` that make a container trust `caBundle`. They are empty without it. */}}
{{- define "mycelium.authorities" -}}
{{- $bundle := .Values.caBundle | default dict }}
{{- if $bundle.name }}
env:
  - { name: SSL_CERT_FILE, value: /etc/mycelium-authorities/ca.crt }
  - { name: SSL_CERT_DIR, value: /etc/ssl/certs }
mounts:
  - { name: authorities, mountPath: /etc/mycelium-authorities, readOnly: true }
volumes:
  - name: authorities
    configMap:
      name: {{ $bundle.name | quote }}
      items: [{ key: {{ $bundle.key | default "ca.crt" | quote }}, path: ca.crt }]
{{- else }}
{ env: [], mounts: [], volumes: [] }
{{- end }}
{{- end }}

{{- /* An upgrade with --reuse-values lacks the default. */}}
{{- define "mycelium.notificationSecret" -}}
{{ dig "notificationSecret" "mycelium-notifications" .Values.operator }}
{{- end }}
