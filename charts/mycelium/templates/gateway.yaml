{{- $gateway := .Values.gateway | default dict }}
{{- $endpoints := include "mycelium.gateway.endpoints" . }}
{{- $secret := dig "endpointsSecret" "name" "" $gateway }}
{{- $authorities := include "mycelium.authorities" . | fromYaml }}
{{- range $name := include "mycelium.gateway.names" . | fromJsonArray }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "mycelium.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
spec:
  # The budget of the endpoint and the turns of the accounts are in the memory of one process.
  replicas: 1
  selector:
    matchLabels:
      {{- include "mycelium.gateway.selector" $ | nindent 6 }}
      mycelium.network/gateway: {{ $name }}
  template:
    metadata:
      labels:
        {{- include "mycelium.labels" $ | nindent 8 }}
        app.kubernetes.io/component: gateway
        mycelium.network/gateway: {{ $name }}
      {{- if $.Values.devchain.enabled }}
      annotations:
        # A gateway stays on the first chain that it reads.
        checksum/chain: {{ pick $.Values.devchain "genesis" "blockTime" "netuidType" | toJson | sha256sum }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- include "mycelium.imagePullSecrets" $ | nindent 6 }}
      securityContext: {{- include "mycelium.podSecurityContext" $ | nindent 8 }}
      containers:
        - name: gateway
          image: {{ include "mycelium.image" (list "sidecar" $) }}
          # `kubectl describe` and `make up` show the last log lines of a failed container.
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - gateway
            - --listen=[::]:9944
            - --log-format=json
            {{- with $endpoints }}
            - {{ printf "--endpoint=%s" . | quote }}
            {{- end }}
            {{- if $secret }}
            - --endpoints-file=/etc/mycelium-gateway/endpoints
            {{- end }}
            {{- with $gateway.genesisHash }}
            - --genesis-hash={{ . }}
            {{- end }}
            {{- with $gateway.rate }}
            - --rate={{ . }}
            {{- end }}
          env:
            - name: MYCELIUM_GATEWAY_IDENTITY_FILE
              value: /etc/mycelium-identity/identity.pem
            {{- with concat $authorities.env ($gateway.env | default list) }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: rpc
              containerPort: 9944
          livenessProbe:
            httpGet: { path: /healthz, port: rpc }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 30
          readinessProbe:
            httpGet: { path: /readyz, port: rpc }
            periodSeconds: 2
            timeoutSeconds: 10
          resources: {{- toYaml ($gateway.resources | default dict) | nindent 12 }}
          securityContext: {{- include "mycelium.securityContext" $ | nindent 12 }}
          volumeMounts:
            - name: identity
              mountPath: /etc/mycelium-identity
              readOnly: true
            {{- with $authorities.mounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
            {{- if $secret }}
            - name: endpoints
              mountPath: /etc/mycelium-gateway
              readOnly: true
            {{- end }}
      volumes:
        # The operator creates it. The gateway must also start without an operator.
        - name: identity
          secret:
            secretName: {{ include "mycelium.gateway.identity" $ }}
            optional: true
        {{- with $authorities.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if $secret }}
        - name: endpoints
          secret:
            secretName: {{ $secret | quote }}
            items:
              - key: {{ $gateway.endpointsSecret.key | default "endpoints" | quote }}
                path: endpoints
        {{- end }}
      # Anti-affinity would also count pods that are terminating.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "mycelium.gateway.selector" $ | nindent 14 }}
            # A gateway that also avoided its own old pod could join the other gateway during an upgrade.
            matchExpressions:
              - { key: mycelium.network/gateway, operator: NotIn, values: [{{ $name }}] }
      {{- with $gateway.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with $gateway.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations: {{- include "mycelium.tolerations" $gateway.tolerations | nindent 8 }}
---
# The gateway does not authenticate its clients, so the Service is for the cluster only.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "mycelium.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
spec:
  selector:
    {{- include "mycelium.gateway.selector" $ | nindent 4 }}
    mycelium.network/gateway: {{ $name }}
  ports:
    - name: rpc
      port: 9944
      targetPort: rpc
---
{{- end }}
