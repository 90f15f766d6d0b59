{{- if (.Values.serviceAccount).create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "odeon.serviceAccount" . | quote }}
  labels: {{ include "odeon.labels" . }}
  annotations: {{ toJson (.Values.serviceAccount.annotations | default dict) }}
{{- end }}
