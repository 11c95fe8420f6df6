{{- include "leat.validate" . -}}
{{- $bucket := .Values.bucket | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "leat.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leat.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "leat.name" . }}-headless
  replicas: {{ if .Values.stopped }}0{{ else }}{{ .Values.replicas }}{{ end }}
  # No node is ready without its peers. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "leat.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "leat.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "leat.podSettings" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ if $bucket.url }}70{{ else }}60{{ end }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "leat.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "leat.selector" . | nindent 20 }}
          {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: leat
          {{- include "leat.containerSettings" . | nindent 10 }}
          args:
            - serve
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: LEAT_DIR
              value: /var/lib/leat/data
            - name: LEAT_NODE_ID
              value: hostname
            - name: LEAT_SEEDS
              value: {{ include "leat.seeds" . }}
            - name: LEAT_RAFT_LISTEN
              value: ":7001"
            - name: LEAT_RAFT_ADVERTISE
              value: $(POD_NAME).{{ include "leat.podDomain" . }}:7001
            - name: LEAT_LISTEN
              value: ":9092"
            - name: LEAT_ADVERTISE
              value: $(POD_NAME).{{ include "leat.podDomain" . }}:9092
            # For client commands under kubectl exec.
            - name: LEAT_BROKERS
              value: $(LEAT_ADVERTISE)
            - name: LEAT_PROBES
              value: ":9309"
            {{- if .Values.metrics.enabled }}
            - name: LEAT_METRICS
              value: ":9308"
            {{- end }}
            {{- if .Values.tls.secretName }}
            - name: LEAT_TLS_CERT
              value: /etc/leat/tls/tls.crt
            - name: LEAT_TLS_KEY
              value: /etc/leat/tls/tls.key
            - name: LEAT_RAFT_TLS_CA
              value: /etc/leat/tls/ca.crt
            {{- else }}
            - name: LEAT_INSECURE
              value: "true"
            {{- end }}
            {{- if .Values.auth.secretName }}
            - name: LEAT_ADMIN
              value: {{ quote .Values.auth.admin }}
            - name: LEAT_ADMIN_PASSWORD_FILE
              value: /etc/leat/auth/password
            {{- else }}
            - name: LEAT_NO_AUTHENTICATION
              value: "true"
            {{- end }}
            {{- if $bucket.url }}
            - name: LEAT_BUCKET
              value: {{ quote $bucket.url }}
            - name: LEAT_BUCKET_NAME
              value: {{ .Release.Namespace }}/{{ .Release.Name }}/$(POD_NAME)
            {{- if $bucket.keySecretName }}
            {{- include "leat.keyEnv" . | nindent 12 }}
            {{- end }}
            {{- if include "leat.takesOver" . }}
            - name: LEAT_BUCKET_TAKE_OVER
              value: "true"
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: kafka
              containerPort: 9092
            - name: raft
              containerPort: 7001
            - name: probes
              containerPort: 9309
            {{- if .Values.metrics.enabled }}
            - name: metrics
              containerPort: 9308
            {{- end }}
          # /healthz succeeds while the node starts or restores, however long that takes.
          {{- if $bucket.url }}
          # A node that is too busy to respond at first has an hour.
          startupProbe:
            httpGet:
              path: /healthz
              port: probes
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 720
          {{- end }}
          livenessProbe:
            httpGet:
              path: /healthz
              port: probes
            timeoutSeconds: 5
            failureThreshold: 6
          # /readyz takes up to 4 s during an election, and about 6 s while all fsyncs take 700 ms.
          readinessProbe:
            httpGet:
              path: /readyz
              port: probes
            periodSeconds: 5
            timeoutSeconds: 10
          volumeMounts:
            - name: data
              mountPath: /var/lib/leat
            {{- include "leat.mounts" . | trim | nindent 12 }}
      {{- with include "leat.volumes" . | trim }}
      volumes:
        {{- . | nindent 8 }}
      {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        {{- include "leat.claim" . | nindent 8 }}
