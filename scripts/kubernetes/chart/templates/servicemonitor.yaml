{{- if .Values.serviceMonitor.enabled -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}{{ range $name, $value := omit .Values.serviceMonitor.labels "app.kubernetes.io/name" }}, {{ $name }}: {{ $value | quote }}{{ end }}}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: {{ .Release.Name }}, app.kubernetes.io/component: nodes}
  endpoints:
    - port: admin
      path: /metrics
      scheme: https
      relabelings:
        - {targetLabel: job, replacement: tollgate} # the job name that the alert rules and dashboard expect
      authorization:
        credentials: {name: {{ .Values.serviceMonitor.secret | default (printf "%s-metrics" .Release.Name) }}, key: token}
      tlsConfig:
        serverName: localhost # pods are scraped by IP address, which their certificates don't list
        ca:
          secret: {name: {{ .Values.serviceMonitor.secret | default (printf "%s-metrics" .Release.Name) }}, key: ca.pem}
{{- end }}
