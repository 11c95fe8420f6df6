{{- $job := .Values.job | default dict }}
{{- if $job.command }}
{{- $claim := printf "data-%s-%d" (include "leat.name" .) (int $job.pod) }}
{{- if $job.createClaim }}
# The StatefulSet adopts a claim that has the name of a pod's.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leat.selector" . | nindent 4 }}
spec:
  {{- include "leat.claim" . | nindent 2 }}
---
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  generateName: {{ include "leat.name" . }}-
  namespace: {{ .Release.Namespace | quote }}
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    {{- $args := regexSplit " +" (trim $job.command) -1 }}
    {{- if ne (first $args) "backup" }}
    {{- $args = append $args "--dir=/var/lib/leat/data" }}
    {{- end }}
    {{- include "leat.commandPod" (dict "chart" . "args" $args "claim" $claim) | nindent 4 }}
{{- end }}
