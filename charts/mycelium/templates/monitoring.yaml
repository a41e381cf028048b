{{- with .Values.monitoring }}
{{- if .monitors }}
# The operator exports the values of all validators, miners and Networks.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "mycelium.operator.name" $ }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "mycelium.monitoring.labels" $ | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "mycelium.operator.selector" $ | nindent 6 }}
  endpoints:
    - port: http
      # The namespace of a series is that of its validator or miner, not that of the operator.
      honorLabels: true
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $.Release.Name }}-gateway
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "mycelium.monitoring.labels" $ | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "mycelium.gateway.selector" $ | nindent 6 }}
  endpoints:
    - port: rpc
      # The gateway has its own label `endpoint`.
      honorLabels: true
---
# Each sidecar exports details of its validator or miner.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $.Release.Name }}-sidecars
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "mycelium.monitoring.labels" $ | nindent 4 }}
spec:
  namespaceSelector: { any: true }
  selector:
    matchLabels: { app.kubernetes.io/name: mycelium, app.kubernetes.io/managed-by: mycelium }
  podMetricsEndpoints:
    - port: mycelium-http
---
{{- end }}
{{- if .rules }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $.Release.Name }}
  namespace: {{ $.Release.Namespace }}
  labels: {{- include "mycelium.monitoring.labels" $ | nindent 4 }}
spec:
  {{- $url := printf "runbook_url: %s" .runbookBaseUrl }}
  {{- $.Files.Get "monitoring/alerts.yaml" | replace "runbook_url: " $url | fromYaml | toYaml | nindent 2 }}
---
{{- end }}
{{- if .dashboards }}
{{- range $path, $content := $.Files.Glob "monitoring/dashboards/*.json" }}
# The sidecar of Grafana's chart loads ConfigMaps with this label.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $.Release.Name }}-dashboard-{{ base $path | trimSuffix ".json" }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "mycelium.labels" $ | nindent 4 }}
    grafana_dashboard: "1"
data:
  mycelium-{{ base $path }}: {{ toString $content | toJson }}
---
{{- end }}
{{- end }}
{{- end }}
