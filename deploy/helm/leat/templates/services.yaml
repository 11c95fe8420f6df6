# Gives each pod its stable host name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "leat.name" . }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leat.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must resolve each other to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "leat.selector" . | nindent 4 }}
  ports:
    - name: kafka
      port: 9092
    - name: raft
      port: 7001
    {{- if .Values.metrics.enabled }}
    - name: metrics
      port: 9308
    {{- end }}
---
# Routes a client's first connection to a ready node.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "leat.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leat.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "leat.selector" . | nindent 4 }}
  ports:
    - name: kafka
      port: 9092
