apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "leat.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "leat.labels" . | nindent 4 }}
spec:
  # A shard with three replicas tolerates one failure, however many nodes there are.
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "leat.selector" . | nindent 6 }}
