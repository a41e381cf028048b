{{- if .Values.devchain.enabled }}
{{- $name := include "mycelium.devchain.name" . }}
{{- $persistent := .Values.devchain.persistence.enabled }}
{{- if .Values.devchain.genesis }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "mycelium.labels" . | nindent 4 }}
data:
  genesis.json: {{ .Values.devchain.genesis | quote }}
---
{{- end }}
{{- if $persistent }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "mycelium.labels" . | nindent 4 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.devchain.persistence.storageClassName }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests:
      storage: {{ .Values.devchain.persistence.size }}
---
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "mycelium.labels" . | nindent 4 }}
    app.kubernetes.io/component: devchain
spec:
  # Each pod is a separate chain, so the Service must have only one pod.
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: {{- include "mycelium.devchain.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "mycelium.labels" . | nindent 8 }}
        app.kubernetes.io/component: devchain
      annotations:
        # The chain reads the genesis only at its start, so a new genesis must restart the pod.
        checksum/genesis: {{ .Values.devchain.genesis | sha256sum }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 5
      {{- include "mycelium.imagePullSecrets" . | nindent 6 }}
      securityContext: {{- include "mycelium.podSecurityContext" . | nindent 8 }}
      containers:
        - name: devchain
          image: {{ include "mycelium.image" (list "devchain" $) }}
          imagePullPolicy: {{ .Values.devchain.image.pullPolicy }}
          # `kubectl describe` and `make up` show the last log lines of a failed container.
          terminationMessagePolicy: FallbackToLogsOnError
          args:
            - --listen=0.0.0.0:9944
            - --block-time={{ .Values.devchain.blockTime }}
            {{- with .Values.devchain.netuidType }}
            - --netuid-type={{ . }}
            {{- end }}
            {{- if .Values.devchain.genesis }}
            - --genesis=/etc/devchain/genesis.json
            {{- end }}
            {{- if $persistent }}
            - --state-dir=/var/lib/devchain
            {{- end }}
          ports:
            - name: rpc
              containerPort: 9944
          readinessProbe:
            tcpSocket: { port: rpc }
            periodSeconds: 1
          resources: {{- toYaml .Values.devchain.resources | nindent 12 }}
          securityContext: {{- include "mycelium.securityContext" . | nindent 12 }}
          volumeMounts:
            {{- if .Values.devchain.genesis }}
            - name: genesis
              mountPath: /etc/devchain
              readOnly: true
            {{- end }}
            - name: state
              mountPath: /var/lib/devchain
      volumes:
        {{- if .Values.devchain.genesis }}
        - name: genesis
          configMap: { name: {{ $name }} }
        {{- end }}
        - name: state
          {{- if $persistent }}
          persistentVolumeClaim: { claimName: {{ $name }} }
          {{- else }}
          emptyDir: {}
          {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "mycelium.labels" . | nindent 4 }}
    app.kubernetes.io/component: devchain
spec:
  selector: {{- include "mycelium.devchain.selector" . | nindent 4 }}
  ports:
    - name: rpc
      port: 9944
      targetPort: rpc
{{- end }}
