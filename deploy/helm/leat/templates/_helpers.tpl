{{/* Kubernetes appends 11 characters to a StatefulSet's name in a label of at most 63. */}}
{{- define "leat.name" -}}
{{- ternary .Release.Name (printf "%s-leat" .Release.Name) (contains "leat" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{/* The host name at which clients bootstrap. */}}
{{- define "leat.host" -}}
{{ include "leat.name" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The domain of the pods' stable host names. */}}
{{- define "leat.podDomain" -}}
{{ include "leat.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "leat.seeds" -}}
{{- range $i := until (int .Values.replicas) -}}
{{ if $i }},{{ end }}{{ add1 $i }}={{ include "leat.name" $ }}-{{ $i }}.{{ include "leat.podDomain" $ }}:7001
{{- end }}
{{- end }}

{{- define "leat.selector" -}}
app.kubernetes.io/name: leat
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "leat.labels" -}}
{{ include "leat.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version | replace "+" "_" }}
{{- end }}

{{/* "true" in the one revision that takes the bucket over, else empty. */}}
{{- define "leat.takesOver" -}}
{{- $bucket := .Values.bucket | default dict -}}
{{- if and $bucket.url (eq (int $bucket.takeOverRevision) .Release.Revision) }}true{{ end -}}
{{- end }}

{{- define "leat.validate" -}}
{{- if not (and .Values.image.repository .Values.image.tag) }}
{{- fail "set image.repository and image.tag to an image built from deploy/Dockerfile" }}
{{- end }}
{{- if eq (empty .Values.tls.secretName) (empty .Values.tls.insecure) }}
{{- fail "set either tls.secretName, or tls.insecure=true to run without TLS" }}
{{- end }}
{{- if eq (empty .Values.auth.secretName) (empty .Values.auth.disabled) }}
{{- fail "set either auth.secretName, or auth.disabled=true to run without authentication" }}
{{- end }}
{{- if and .Values.metrics.serviceMonitor.enabled (not .Values.metrics.enabled) }}
{{- fail "metrics.serviceMonitor.enabled requires metrics.enabled" }}
{{- end }}
{{- if regexMatch "bucket-take-over|LEAT_BUCKET_TAKE_OVER" (toJson (list .Values.extraArgs .Values.extraEnv)) }}
{{- fail "--bucket-take-over must not be permanent: set bucket.takeOverRevision instead" }}
{{- end }}
{{- $backup := .Values.backup | default dict }}
{{- if and $backup.bucket (not $backup.claimName) }}
{{- fail "backup.bucket requires backup.claimName, for the staging directory" }}
{{- end }}
{{- if and $backup.bucket (eq $backup.bucket ((.Values.bucket | default dict).url | default "")) }}
{{- fail "backup.bucket needs another prefix than bucket.url" }}
{{- end }}
{{- end }}
