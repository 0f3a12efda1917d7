{{- define "patroni.labels" -}}
app.kubernetes.io/name: patroni
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}
