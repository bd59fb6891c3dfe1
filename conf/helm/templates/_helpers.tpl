{{/* The one label of the pods. Kubernetes can't change the selector of a StatefulSet, so never add another. */}}
{{- define "gramme.selector" -}}
app.kubernetes.io/name: {{ .Release.Name }}
{{- end }}

{{- define "gramme.secret" -}}
{{ .Values.secret.name | default .Release.Name }}
{{- end }}
