{{- define "odeon.labels" -}}
{app.kubernetes.io/name: odeon, app.kubernetes.io/instance: {{ quote .Release.Name }}}
{{- end }}

{{/* `helm upgrade --reuse-values` omits the values that the installed chart lacks, so each of those may be nil. */}}
{{- define "odeon.serviceAccount" -}}
{{- with .Values.serviceAccount }}{{ .name | default (.create | default false | ternary $.Release.Name "") }}{{ end }}
{{- end }}

{{/* The REST APIs that other pods can reach, and their ports. */}}
{{- define "odeon.restPorts" -}}
{{- if (.Values.registry).enabled }}
registry: 8081
{{- end }}
{{- if (.Values.connectRest).enabled }}
connect: 8083
{{- end }}
{{- end }}

{{/*
Adds the names of the Services to those that a Host header may have. Ports with a login accept every name unless there
is a list, so they get none.
*/}}
{{- define "odeon.allowedHosts" -}}
{{- $own := get (.Values.config | default dict) "odeon.http.allowed.hosts" }}
{{- if and (include "odeon.restPorts" .) (or $own (not .Values.tlsSecret)) }}
{{- $hosts := compact (list $own) }}
{{- range $name := list .Release.Name (printf "$(POD_NAME).%s-nodes" .Release.Name) }}
{{- $short := printf "%s.%s" $name $.Release.Namespace }}
{{- $hosts = concat $hosts (list $name $short (print $short ".svc") (print $short ".svc." $.Values.clusterDomain)) }}
{{- end }}
odeon.http.allowed.hosts: {{ join "," $hosts | quote }}
{{- end }}
{{- end }}

{{/* The broker settings. Kubernetes replaces $(NAME), and the node replaces ${secret:DIRECTORY:FILE}. */}}
{{- define "odeon.settings" -}}
{{- $name := .Release.Name }}
{{- $domain := printf "%s-nodes.%s.svc.%s" $name .Release.Namespace .Values.clusterDomain }}
node.id: $(POD_INDEX)
process.roles: broker,controller
log.dirs: /var/lib/odeon/data
listeners: CLIENT://:9092,CONTROLLER://:9093
advertised.listeners: CLIENT://$(POD_NAME).{{ $domain }}:9092,CONTROLLER://$(POD_NAME).{{ $domain }}:9093
controller.listener.names: CONTROLLER
inter.broker.listener.name: CLIENT
controller.quorum.bootstrap.servers: {{ range until 3 }}{{ if . }},{{ end }}{{ $name }}-{{ . }}.{{ $domain }}:9093{{ end }}
odeon.cluster.secret.file: /run/odeon/cluster-secret
{{- if (.Values.registry).enabled }}
odeon.registry.listener: "[::]:8081"
{{- end }}
{{- if (.Values.connectRest).enabled }}
{{- if not .Values.tlsSecret }}{{ fail "connectRest.enabled needs tlsSecret, for the API's logins" }}{{ end }}
odeon.connect.listeners: http://:8083
{{- end }}
{{- if .Values.tlsSecret }}
listener.security.protocol.map: CLIENT:SASL_SSL,CONTROLLER:SSL
config.providers: secret
config.providers.secret.class: org.apache.kafka.common.config.provider.DirectoryConfigProvider
ssl.keystore.type: PEM
ssl.keystore.key: ${secret:/run/odeon:tls.key}
ssl.keystore.certificate.chain: ${secret:/run/odeon:tls.crt}
ssl.truststore.type: PEM
ssl.truststore.location: /run/odeon/ca.crt
sasl.enabled.mechanisms: SCRAM-SHA-512,SCRAM-SHA-256
sasl.mechanism.inter.broker.protocol: SCRAM-SHA-512
odeon.sasl.add.scram: "SCRAM-SHA-512=[name=admin,password=${secret:/run/odeon:admin-password}],\
  SCRAM-SHA-512=[name=connect,password=${secret:/run/odeon:connect-password}]"
authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users: User:admin;User:connect
odeon.connect.security.protocol: SASL_SSL
odeon.connect.ssl.truststore.location: /run/odeon/ca.crt
odeon.connect.sasl.mechanism: SCRAM-SHA-512
odeon.connect.sasl.username: connect
odeon.connect.sasl.password: ${secret:/run/odeon:connect-password}
{{- else }}
listener.security.protocol.map: CLIENT:PLAINTEXT,CONTROLLER:PLAINTEXT
{{- end }}
{{- end }}
