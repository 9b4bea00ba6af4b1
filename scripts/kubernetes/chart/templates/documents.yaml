{{- if .Values.documents.configMap -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-documents
  labels: {app.kubernetes.io/name: {{ .Release.Name }}-documents}
spec:
  replicas: 1
  strategy: {type: Recreate} # one at a time
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}-documents}
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ .Release.Name }}-documents}
    spec:
      {{- with omit .Values.pod "securityContext" "affinity" "enableServiceLinks" "terminationGracePeriodSeconds" "automountServiceAccountToken" }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      enableServiceLinks: false # service link variables would be mistaken for TOLLGATE_ settings
      automountServiceAccountToken: false
      {{- include "tollgate.securityContext" . | nindent 6 }}
      containers:
        - name: apply
          image: {{ .Values.image }}
          args: [apply, --file, /documents, --watch{{ if .Values.documents.prune }}, --prune{{ end }}]
          env:
            - {name: TOLLGATE_ADMIN_URL, value: "{{ include "tollgate.nodes" . }}"}
            - {name: TOLLGATE_ADMIN_CA, value: /run/secrets/tollgate/ca.pem}
            - {name: TOLLGATE_TOKEN_FILE, value: /run/secrets/tollgate/token}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: documents, mountPath: /documents, readOnly: true}
            - {name: secrets, mountPath: /run/secrets/tollgate, readOnly: true}
      volumes:
        - name: documents
          configMap: {name: {{ .Values.documents.configMap }}}
        - name: secrets
          secret: {secretName: {{ .Values.documents.secret | default (printf "%s-documents" .Release.Name) }}, defaultMode: 0440}
{{- end }}
