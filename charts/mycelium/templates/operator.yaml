{{- $authorities := include "mycelium.authorities" . | fromYaml -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "mycelium.operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "mycelium.labels" . | nindent 4 }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "mycelium.operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "mycelium.labels" . | nindent 4 }}
    app.kubernetes.io/component: operator
spec:
  replicas: {{ .Values.operator.replicas }}
  selector:
    matchLabels: {{- include "mycelium.operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "mycelium.labels" . | nindent 8 }}
        app.kubernetes.io/component: operator
    spec:
      serviceAccountName: {{ include "mycelium.operator.name" . }}
      {{- include "mycelium.imagePullSecrets" . | nindent 6 }}
      securityContext: {{- include "mycelium.podSecurityContext" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "mycelium.image" (list "operator" $) }}
          imagePullPolicy: {{ .Values.operator.image.pullPolicy }}
          # `kubectl describe` and `make up` show the last log lines of a failed container.
          terminationMessagePolicy: FallbackToLogsOnError
          env:
            - name: MYCELIUM_SIDECAR_IMAGE
              value: {{ include "mycelium.image" (list "sidecar" $) }}
            {{- with .Values.imagePullSecrets }}
            - name: MYCELIUM_IMAGE_PULL_SECRETS
              value: {{ join "," . | quote }}
            {{- end }}
            {{- with .Values.operator.namespaces }}
            - name: MYCELIUM_NAMESPACES
              value: {{ join "," . | quote }}
            {{- end }}
            {{- with include "mycelium.defaultEndpoints" . }}
            - name: MYCELIUM_CHAIN_ENDPOINTS
              value: {{ . | quote }}
            {{- end }}
            {{- with include "mycelium.gateway.urls" . }}
            - name: MYCELIUM_GATEWAYS
              value: {{ . | quote }}
            - name: MYCELIUM_GATEWAY_SECRET
              value: {{ include "mycelium.gateway.identity" $ }}
            {{- end }}
            - name: MYCELIUM_NOTIFICATION_SECRET
              value: {{ include "mycelium.notificationSecret" . | quote }}
            - name: MYCELIUM_DAILY_MESSAGE
              value: {{ dig "dailyMessage" "06:00" .Values.operator | quote }}
            - name: MYCELIUM_LOG
              value: {{ .Values.operator.log | quote }}
            - name: MYCELIUM_LEASE
              value: {{ include "mycelium.operator.name" . }}
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            {{- with $authorities.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: 8080
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 30
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 10
          resources: {{- toYaml .Values.operator.resources | nindent 12 }}
          securityContext: {{- include "mycelium.securityContext" . | nindent 12 }}
      {{- if $authorities.volumes }}
          volumeMounts: {{- toYaml $authorities.mounts | nindent 12 }}
      volumes: {{- toYaml $authorities.volumes | nindent 8 }}
      {{- end }}
      {{- with .Values.operator.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      {{- with .Values.operator.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations: {{- include "mycelium.tolerations" .Values.operator.tolerations | nindent 8 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "mycelium.operator.selector" . | nindent 14 }}
          # Otherwise the old pods of an upgrade could push the new ones to the same machine.
          matchLabelKeys: [pod-template-hash]
      {{- with .Values.operator.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mycelium.operator.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "mycelium.labels" . | nindent 4 }}
    app.kubernetes.io/component: operator
spec:
  selector: {{- include "mycelium.operator.selector" . | nindent 4 }}
  ports:
    - name: http
      port: 8080
      targetPort: http
