{{- if .Values.network.create }}
{{- $endpoints := .Values.network.endpoints }}
{{- if and (not $endpoints) .Values.devchain.enabled }}
{{- $endpoints = list (printf "ws://%s.%s.svc:9944" (include "mycelium.devchain.name" .) .Release.Namespace) }}
{{- end }}
{{- if not $endpoints }}
{{- fail "network.endpoints is empty: set the WebSocket endpoints of the chain, or devchain.enabled=true for a development chain, or network.create=false" }}
{{- end }}
apiVersion: mycelium.network/v1alpha1
kind: Network
metadata:
  name: default
  labels: {{- include "mycelium.labels" . | nindent 4 }}
  annotations:
    # The validators need their Network also after the release is gone.
    helm.sh/resource-policy: keep
spec:
  netuid: {{ .Values.network.netuid }}
  chain:
    endpoints: {{- toYaml $endpoints | nindent 6 }}
    {{- with .Values.network.archiveEndpoints }}
    archiveEndpoints: {{- toYaml . | nindent 6 }}
    {{- end }}
    {{- with .Values.network.genesisHash }}
    genesisHash: {{ . | quote }}
    {{- end }}
  allowPrivateAddresses: {{ or .Values.network.allowPrivateAddresses .Values.network.local .Values.devchain.enabled }}
  minimumStake: {{ .Values.network.minimumStake | quote }}
  {{- with .Values.network.tiers }}
  tiers: {{- toYaml . | nindent 4 }}
  {{- end }}
  group:
    voters: {{ .Values.network.voters }}
    timing: {{ .Values.network.timing }}
{{- end }}
