{{/* The settings that the nodes' pods share with those that run a command. */}}
{{- define "leat.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" "serviceAccountName" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "leat.containerSettings" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources:
  {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- with (.Values.bucket | default dict).secretName }}
envFrom:
  - secretRef:
      name: {{ quote . }}
{{- end }}
{{- end }}

{{/* The item of env for the bucket's encryption keys. */}}
{{- define "leat.keyEnv" -}}
- name: LEAT_BUCKET_KEY_FILE
  value: /etc/leat/bucket/keys
{{- end }}

{{/* The items of volumeMounts and of volumes for the Secrets and the extra volumes. */}}
{{- define "leat.mounts" -}}
{{- range $name := list "tls" "auth" }}
{{- if (get $.Values $name).secretName }}
- name: {{ $name }}
  mountPath: /etc/leat/{{ $name }}
  readOnly: true
{{- end }}
{{- end }}
{{- if (.Values.bucket | default dict).keySecretName }}
- name: bucket-keys
  mountPath: /etc/leat/bucket
  readOnly: true
{{- end }}
{{- with .Values.extraVolumeMounts }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{- define "leat.volumes" -}}
{{- range $name := list "tls" "auth" }}
{{- with (get $.Values $name).secretName }}
- name: {{ $name }}
  secret:
    secretName: {{ quote . }}
    defaultMode: 288 # 0440
{{- end }}
{{- end }}
{{- with (.Values.bucket | default dict).keySecretName }}
- name: bucket-keys
  secret:
    secretName: {{ quote . }}
    defaultMode: 288 # 0440
{{- end }}
{{- with .Values.extraVolumes }}
{{ toYaml . }}
{{- end }}
{{- end }}

{{/* The spec of a node's claim. */}}
{{- define "leat.claim" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.storage.className }}
storageClassName: {{ quote . }}
{{- end }}
resources:
  requests:
    storage: {{ quote .Values.storage.size }}
{{- end }}

{{/*
A pod that runs leat with .args, and mounts the backups and the optional .claim of a node. It lacks
the selector's labels, so that the Services and the PodDisruptionBudget do not count it as a node.
With .hostname, it is the pod of the backup's Deployment.
*/}}
{{- define "leat.commandPod" -}}
{{- $values := .chart.Values -}}
{{- $claims := list -}}
{{- with .claim }}
{{- $claims = append $claims (dict "name" "data" "path" "/var/lib/leat" "claim" .) }}
{{- end }}
{{- with ($values.backup | default dict).claimName }}
{{- $claims = append $claims (dict "name" "leat-backup" "path" "/backup" "claim" .) }}
{{- end -}}
metadata:
  labels:
    app.kubernetes.io/name: leat-command
    app.kubernetes.io/instance: {{ .chart.Release.Name | quote }}
    {{- if .hostname }}
    app.kubernetes.io/component: backup
    {{- end }}
    {{- with $values.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- if .hostname }}
  hostname: {{ quote .hostname }}
  {{- else }}
  restartPolicy: Never
  {{- end }}
  {{- include "leat.podSettings" .chart | nindent 2 }}
  containers:
    - name: leat
      {{- include "leat.containerSettings" .chart | nindent 6 }}
      args:
        {{- toYaml .args | nindent 8 }}
      {{- $keys := ($values.bucket | default dict).keySecretName }}
      {{- if or $keys .claim }}
      env:
        {{- if .claim }}
        - name: LEAT_DIR
          value: /var/lib/leat/data
        {{- end }}
        {{- if $keys }}
        {{- include "leat.keyEnv" . | nindent 8 }}
        {{- end }}
      {{- end }}
      volumeMounts:
        {{- range $claims }}
        - name: {{ .name }}
          mountPath: {{ .path }}
        {{- end }}
        {{- include "leat.mounts" .chart | trim | nindent 8 }}
  volumes:
    {{- range $claims }}
    - name: {{ .name }}
      persistentVolumeClaim:
        claimName: {{ quote .claim }}
    {{- end }}
    {{- include "leat.volumes" .chart | trim | nindent 4 }}
{{- end }}
