{{- /* A release from before these values existed lacks them under --reuse-values. */ -}}
{{- $backup := .Values.backup | default dict }}
{{- if $backup.claimName }}
{{- $args := list "cluster" "backup" (printf "/backup/%s" ($backup.directory | default "leat")) (printf "--brokers=%s:9092" (include "leat.host" .)) }}
{{- if .Values.tls.secretName }}
{{- $args = append $args "--tls-ca=/etc/leat/tls/ca.crt" }}
{{- end }}
{{- if .Values.auth.secretName }}
{{- $args = concat $args (list (printf "--user=%s" .Values.auth.admin) "--password-file=/etc/leat/auth/password" "--users") }}
{{- else if .Values.tls.secretName }}
{{- $args = concat $args (list "--tls-cert=/etc/leat/tls/tls.crt" "--tls-key=/etc/leat/tls/tls.key") }}
{{- end }}
{{- if $backup.bucket }}
{{- $args = concat $args (list (printf "--bucket=%s" $backup.bucket) (printf "--every=%s" ($backup.every | default "5m"))) }}
apiVersion: apps/v1
kind: Deployment
{{- else }}
apiVersion: batch/v1
kind: CronJob
{{- end }}
{{- $pod := dict "chart" . "args" (concat $args ($backup.extraArgs | default list)) }}
metadata:
  # The name of a CronJob has at most 52 characters.
  name: {{ include "leat.name" . | trunc 45 | trimSuffix "-" }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leat.labels" . | nindent 4 }}
spec:
  {{- if $backup.bucket }}
  replicas: {{ if .Values.stopped }}0{{ else }}1{{ end }}
  # A bucket has one writer, which is named after its host.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: leat-command
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
      app.kubernetes.io/component: backup
  template:
    {{- $hostname := printf "%s-%s" .Release.Namespace .Release.Name | replace "." "-" | trunc 56 | printf "%s-backup" }}
    {{- include "leat.commandPod" (set $pod "hostname" $hostname) | nindent 4 }}
  {{- else }}
  schedule: {{ $backup.schedule | default "0 3 * * *" | quote }}
  suspend: {{ .Values.stopped | default false }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      template:
        {{- include "leat.commandPod" $pod | nindent 8 }}
  {{- end }}
{{- end }}
