{{- if lt (int .Values.replicas) 3 }}{{ fail "replicas must be at least 3" }}{{ end }}
{{- /* Kubernetes does not validate the size in an annotation. */}}
{{- if not (regexMatch "^[0-9.]+([kMGTPE]|[KMGTPE]i|[eE][+]?[0-9]+)?$" (toString .Values.storage.size)) }}
{{- fail "storage.size must be a quantity such as 20Gi" }}
{{- end }}
{{- define "odeon.statefulSet" }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "odeon.labels" . }}
  {{- if ne (toString .claimSize) (toString .Values.storage.size) }}
  # rollout.sh grows the claims to this size.
  annotations: {odeon/storage-size: {{ quote .Values.storage.size }}}
  {{- end }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ .Values.replicas }}
  # No node is ready until a quorum runs.
  podManagementPolicy: Parallel
  updateStrategy: {{ .strategy }}
  selector:
    matchLabels: {{ include "odeon.labels" . }}
  template:
    metadata:
      labels: {{ include "odeon.labels" . }}
    spec:
      # A service named kafka would add KAFKA_* variables.
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- with include "odeon.serviceAccount" . }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ ternary 1 120 .Values.maintenance }}
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- if .Values.topologyKey }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: {{ .Values.topologyKey }}
              labelSelector:
                matchLabels: {{ include "odeon.labels" . }}
      {{- end }}
      containers:
        - name: odeon
          image: {{ required "image must name an image of Odeon" .Values.image | quote }}
          {{- if .Values.maintenance }}
          command: [sleep, infinity]
          {{- else }}
          # Probes use the pod's primary address. This accepts both families, or IPv4 if the kernel has no IPv6.
          args: [start, --console, "[::]:9644"]
          readinessProbe:
            httpGet: {path: /health, port: 9644}
            periodSeconds: 5
            timeoutSeconds: 3
            # Unlike minReadySeconds, this also applies to parallel pods and to the disruption budget.
            successThreshold: {{ div .Values.catchUpSeconds 5 | add1 }}
          # A restart does not help a node that is loading its logs or waiting for a quorum.
          livenessProbe:
            tcpSocket: {port: 9644}
            failureThreshold: 6
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_INDEX
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            # Profiles of the CLI and Kerberos' replay cache need directories that are writable.
            - {name: HOME, value: /var/lib/odeon}
            - {name: KRB5RCACHEDIR, value: /tmp}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
            {{- $settings := mergeOverwrite (include "odeon.settings" . | fromYaml) .Values.config }}
            {{- range $key, $value := mergeOverwrite $settings (include "odeon.allowedHosts" . | fromYaml) }}
            {{- if or (kindIs "map" $value) (kindIs "slice" $value) }}
            {{- fail (printf "config.%s must be one value; with --set, escape the dots in a setting's name" $key) }}
            {{- end }}
            - name: KAFKA_{{ $key | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}
              {{- /* Without toJson, a large number would get an exponent. */}}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
            {{- end }}
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: controller, containerPort: 9093}
            - {name: console, containerPort: 9644}
            {{- range $name, $port := include "odeon.restPorts" . | fromYaml }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/odeon}
            - {name: secrets, mountPath: /run/odeon, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        # For the S3 sink's spool and the working directories of Singer taps.
        - {name: tmp, emptyDir: {}}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
        - name: secrets
          projected:
            sources:
              - secret:
                  name: {{ required "secret must name a Secret with the key cluster-secret" .Values.secret | quote }}
              {{- with .Values.tlsSecret }}
              - secret:
                  name: {{ quote . }}
              {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .claimSize }}
{{- end }}

{{- /*
A rolling update of parallel pods stops the highest outdated one even while a lower one is down, and ignores the
disruption budget. So the default is OnDelete, and rollout.sh evicts the pods.

OnDelete is invalid while the set has the rollingUpdate that Kubernetes gives it by default. A patch (Helm 3) removes
that with null. A server-side apply (Helm 4) removes only what it has set itself, so such a set is applied twice: first
with a partition that stops no pod.
*/}}
{{- $strategies := list "{type: OnDelete, rollingUpdate: null}" }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- if .Values.rollingUpdate }}
{{- $strategies = list "{type: RollingUpdate, rollingUpdate: {partition: 0}}" }}
{{- else if dig "spec" "updateStrategy" "rollingUpdate" nil $live }}
{{- range dig "metadata" "managedFields" list $live }}
{{- if eq .operation "Apply" }}
{{- $strategies = list "{type: RollingUpdate, rollingUpdate: {partition: 2147483647}}" "{type: OnDelete}" }}
{{- end }}
{{- end }}
{{- end }}
{{- /* A claim template is immutable, so every revision keeps the first size. That also lets a rollback succeed. */}}
{{- $claimSize := .Values.storage.initialSize | default .Values.storage.size }}
{{- range dig "spec" "volumeClaimTemplates" list $live }}
{{- $claimSize = .spec.resources.requests.storage }}
{{- end }}
{{- range $strategies }}
---
{{- include "odeon.statefulSet" (dict "strategy" . "claimSize" $claimSize "Release" $.Release "Values" $.Values) }}
{{- end }}
