apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ .Values.replicas }}
  podManagementPolicy: Parallel # no pod becomes ready until a quorum is running
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ .Release.Name }}{{ range $name, $value := omit .Values.podLabels "app.kubernetes.io/name" }}, {{ $name }}: {{ $value | quote }}{{ end }}}
      {{- with .Values.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- with omit .Values.pod "securityContext" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- if not (hasKey .Values.pod "enableServiceLinks") }}
      enableServiceLinks: false # service link variables would be mistaken for TOLLGATE_ settings
      {{- end }}
      {{- if not (hasKey .Values.pod "terminationGracePeriodSeconds") }}
      terminationGracePeriodSeconds: {{ .Values.stopSeconds }}
      {{- end }}
      {{- include "tollgate.securityContext" . | nindent 6 }}
      {{- if not (hasKey .Values.pod "affinity") }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}}
      {{- end }}
      containers:
        - name: tollgate
          image: {{ .Values.image }}
          args: [node]
          env:
            - name: TOLLGATE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: TOLLGATE_ADVERTISE_LISTEN, value: "$(TOLLGATE_ID).{{ .Release.Name }}-nodes:8001"}
            - {name: TOLLGATE_ADVERTISE_ADMIN, value: "$(TOLLGATE_ID).{{ .Release.Name }}-nodes:9001"}
            - {name: TOLLGATE_ADVERTISE_CLUSTER, value: "$(TOLLGATE_ID).{{ .Release.Name }}-nodes:7001"}
            - {name: TOLLGATE_BOOTSTRAP, value: "true"}
            - {name: TOLLGATE_JOIN, value: "{{ include "tollgate.nodes" . }}"}
            - {name: TOLLGATE_CLUSTER_KEY_FILE, value: /run/secrets/tollgate/cluster.key}
            - {name: TOLLGATE_ADMIN_TOKEN_FILE, value: /run/secrets/tollgate/admin.tokens}
            {{- if index .Values.settings "link-listen" }}
            - {name: TOLLGATE_LINK_KEY_FILE, value: /run/secrets/tollgate/link.key}
            {{- end }}
            {{- if .Values.tls.secret }}
            - {name: TOLLGATE_TLS_CERT, value: /run/secrets/tls/tls.crt}
            - {name: TOLLGATE_TLS_KEY, value: /run/secrets/tls/tls.key}
            {{- end }}
            {{- range $name, $value := .Values.settings }}
            - {name: TOLLGATE_{{ $name | upper | replace "-" "_" }}, value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}}
            {{- end }}
          ports:
            - {name: http, containerPort: 8001}
            - {name: admin, containerPort: 9001}
            - {name: cluster, containerPort: 7001}
            {{- with index .Values.settings "http-listen" }}
            - {name: redirect, containerPort: {{ include "tollgate.port" . }}}
            {{- end }}
            {{- with index .Values.settings "ratelimit-listen" }}
            - {name: ratelimit, containerPort: {{ include "tollgate.port" . }}}
            {{- end }}
            {{- with index .Values.settings "ratelimit-http" }}
            - {name: ratelimit-http, containerPort: {{ include "tollgate.port" . }}}
            {{- end }}
            {{- with index .Values.settings "link-listen" }}
            - {name: link, containerPort: {{ include "tollgate.port" . }}}
            {{- end }}
          startupProbe:
            httpGet: {path: /healthz, port: admin, scheme: HTTPS}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTPS}
            periodSeconds: 1
            timeoutSeconds: 2
            failureThreshold: 2
          lifecycle:
            preStop: # lets Kubernetes remove the pod from its services before shutdown begins
              sleep: {seconds: 3}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /run/secrets/tollgate, readOnly: true}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /run/secrets/tls, readOnly: true}
            {{- end }}
      volumes:
        - name: secrets
          secret: {secretName: {{ .Values.secret | default .Release.Name }}, defaultMode: 0440}
        {{- with .Values.tls.secret }}
        - name: tls
          secret: {secretName: {{ . }}, defaultMode: 0440}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.storage.size }}}}
