{{- if .Values.network.create }}
{{- if not (or .Values.network.endpoints (include "mycelium.defaultEndpoints" .)) }}
{{- fail "gateway.endpoints and network.endpoints are empty: set the WebSocket endpoints of the chain, or devchain.enabled=true for a development chain, or network.create=false" }}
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
  {{- $chain := dict }}
  {{- range $field, $value := pick .Values.network "endpoints" "archiveEndpoints" "genesisHash" }}
  {{- if $value }}{{ $_ := set $chain $field $value }}{{ end }}
  {{- end }}
  chain: {{ toJson $chain }}
  allowPrivateAddresses: {{ or .Values.network.allowPrivateAddresses .Values.network.local .Values.devchain.enabled }}
  minimumStake: {{ .Values.network.minimumStake | quote }}
  {{- with .Values.network.tiers }}
  tiers: {{- toYaml . | nindent 4 }}
  {{- end }}
  group:
    voters: {{ .Values.network.voters }}
    timing: {{ .Values.network.timing }}
{{- end }}
