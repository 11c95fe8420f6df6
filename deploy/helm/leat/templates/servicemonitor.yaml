{{- if .Values.metrics.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "leat.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leat.labels" . | nindent 4 }}
    {{- with .Values.metrics.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels:
      {{- include "leat.selector" . | nindent 6 }}
  endpoints:
    # Only the headless Service has this port, so each pod is scraped once, even if it is not ready.
    - port: metrics
      interval: {{ quote .Values.metrics.serviceMonitor.interval }}
      {{- with .Values.tls.secretName }}
      scheme: https
      tlsConfig:
        serverName: {{ include "leat.host" $ }}
        ca:
          secret:
            name: {{ quote . }}
            key: ca.crt
      {{- end }}
{{- end }}
