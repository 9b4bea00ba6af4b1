apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {app.kubernetes.io/name: {{ .Release.Name }}, app.kubernetes.io/component: nodes}
spec: # lets nodes find each other before they are ready
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ .Release.Name }}}
  ports:
    - {name: cluster, port: 7001, targetPort: cluster}
    - {name: admin, port: 9001, targetPort: admin}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
  {{- with .Values.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec: # for client traffic
  {{- if ne .Values.service.type "ClusterIP" }}
  type: {{ .Values.service.type }}
  {{- end }}
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  selector: {app.kubernetes.io/name: {{ .Release.Name }}}
  ports:
    - {{ if include "tollgate.tls" . }}{name: https, port: 443, targetPort: http}{{ else }}{name: http, port: 80, targetPort: http}{{ end }}
    {{- if index .Values.settings "http-listen" }}
    - {name: redirect, port: 80, targetPort: redirect}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-admin
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
spec:
  selector: {app.kubernetes.io/name: {{ .Release.Name }}}
  ports:
    - {name: admin, port: 9001, targetPort: admin}
{{- $grpc := index .Values.settings "ratelimit-listen" }}
{{- $http := index .Values.settings "ratelimit-http" }}
{{- if or $grpc $http }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-ratelimit
  labels: {app.kubernetes.io/name: {{ .Release.Name }}}
spec: # the rate limit service, for Envoy and other gateways
  selector: {app.kubernetes.io/name: {{ .Release.Name }}}
  ports:
    {{- with $grpc }}
    - {name: grpc, port: {{ include "tollgate.port" . }}, targetPort: ratelimit}
    {{- end }}
    {{- with $http }}
    - {name: http, port: {{ include "tollgate.port" . }}, targetPort: ratelimit-http}
    {{- end }}
{{- end }}
{{- with index .Values.settings "link-listen" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-links
  labels: {app.kubernetes.io/name: {{ $.Release.Name }}}
  {{- with $.Values.links.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec: # for links from other regions
  type: {{ $.Values.links.type }}
  selector: {app.kubernetes.io/name: {{ $.Release.Name }}}
  ports:
    - {name: link, port: {{ include "tollgate.port" . }}, targetPort: link}
{{- end }}
