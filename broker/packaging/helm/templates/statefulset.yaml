{{- if lt (int .Values.replicas) 3 }}{{ fail "replicas must be at least 3" }}{{ end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{ include "odeon.labels" . }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ .Values.replicas }}
  # No node is ready until a quorum runs.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{ include "odeon.labels" . }}
  template:
    metadata:
      labels: {{ include "odeon.labels" . }}
    spec:
      # A service named kafka would add KAFKA_* variables.
      enableServiceLinks: false
      automountServiceAccountToken: false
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
          args: [start, --console, "0.0.0.0:9644"]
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
            {{- range $key, $value := mergeOverwrite (include "odeon.settings" . | fromYaml) .Values.config }}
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
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/odeon}
            - {name: secrets, mountPath: /run/odeon, readOnly: true}
      volumes:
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
            storage: {{ .Values.storage.size }}
