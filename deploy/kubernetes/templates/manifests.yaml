{{- /* These manifests are not templates, because the development cluster applies them without Helm. */}}
{{- $files := list "serviceaccount.yaml" "rbac.yaml" "runtimeclass.yaml" "storage.yaml" }}
{{- range .Values.config.virtualNodes }}
  {{- if .burst }}{{ $files = append $files "burst/burst.yaml" }}{{ end }}
{{- end }}
{{- $namespace := .Release.Namespace }}
{{- range uniq $files }}
---
{{ $.Files.Get .
  | replace "namespace: kube-system" (printf "namespace: %q" $namespace)
  | replace "serviceaccount:kube-system:" (printf "serviceaccount:%s:" $namespace) }}
{{- end }}
