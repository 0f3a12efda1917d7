{{- /* These manifests are not templates, because the development cluster applies them without Helm. */}}
{{- $files := list "serviceaccount.yaml" "rbac.yaml" "admission.yaml" "runtimeclass.yaml" "storage.yaml" }}
{{- $nodes := list }}
{{- $users := list }}
{{- range .Values.config.virtualNodes | default (list (dict "name" "nomad")) }}
  {{- $nodes = append $nodes (required "config.virtualNodes: each node requires a name" .name) }}
  {{- $users = append $users (print "system:node:" .name) }}
  {{- if .burst }}{{ $files = append $files "burst/burst.yaml" }}{{ end }}
{{- end }}
{{- $namespace := .Release.Namespace }}
{{- range uniq $files }}
---
{{ $.Files.Get .
  | replace `["kubernetes.io/kubelet-serving"]` (include "nomad-kubelet.signer" $ | list | toJson)
  | replace "[nomad]" (toJson $nodes)
  | replace `["system:node:nomad"]` (toJson $users)
  | replace "namespace: kube-system" (printf "namespace: %q" $namespace)
  | replace "serviceaccount:kube-system:" (printf "serviceaccount:%s:" $namespace) }}
{{- end }}
