{{/* tollgate.nodes lists the first nodes' admin URLs, through which the others discover the cluster. */}}
{{- define "tollgate.nodes" -}}
{{- range $i := until (min 3 .Values.replicas | int) -}}
{{- if $i }},{{ end }}https://{{ $.Release.Name }}-{{ $i }}.{{ $.Release.Name }}-nodes:9001
{{- end -}}
{{- end -}}

{{/* tollgate.tls is "true" if the client port speaks TLS, else empty. */}}
{{- define "tollgate.tls" -}}
{{- if or .Values.tls.secret (index .Values.settings "acme-email") }}true{{ end -}}
{{- end -}}

{{/* tollgate.port extracts an address's port, such as 8080 from ":8080". */}}
{{- define "tollgate.port" -}}
{{- regexReplaceAll "^.*:" . "" -}}
{{- end -}}

{{/* tollgate.securityContext is the security context for all pods. */}}
{{- define "tollgate.securityContext" -}}
{{- if hasKey .Values.pod "securityContext" -}}
securityContext: {{ toJson .Values.pod.securityContext }}
{{- else -}}
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532 # grants access to the secrets and the volume
  seccompProfile: {type: RuntimeDefault}
{{- end -}}
{{- end -}}
