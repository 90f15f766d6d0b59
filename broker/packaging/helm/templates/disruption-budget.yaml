apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "odeon.labels" . }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "odeon.labels" . }}
