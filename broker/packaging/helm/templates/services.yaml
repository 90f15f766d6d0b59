# The bootstrap address of clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "odeon.labels" . }}
spec:
  selector: {{ include "odeon.labels" . }}
  ports:
    - {name: kafka, port: 9092}
    - {name: console, port: 9644}
    {{- range $name, $port := include "odeon.restPorts" . | fromYaml }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
---
# The nodes' own names. They must resolve before a node is ready, because readiness needs a quorum.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{ include "odeon.labels" . }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ include "odeon.labels" . }}
  ports:
    - {name: kafka, port: 9092}
    - {name: controller, port: 9093}
