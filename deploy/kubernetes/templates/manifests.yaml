{{- /* These manifests are not templates, because the development cluster applies them without Helm. */}}
{{- $files := list "serviceaccount.yaml" "rbac.yaml" "admission.yaml" "runtimeclass.yaml" "sandbox.yaml" "vmpod.yaml"
  "storage.yaml" "webhook.yaml" "names.yaml" "fixed.yaml" "volumeroles.yaml" }}
{{- include "nomad-kubelet.checkSite" . }}
{{- $suffix := include "nomad-kubelet.suffix" . }}
{{- $nodes := include "nomad-kubelet.nodeNames" . | fromJsonArray }}
{{- $users := list }}
{{- range $nodes }}
  {{- $users = append $users (print "system:node:" .) }}
{{- end }}
{{- $pause := "registry.k8s.io/pause:3.10.1" }}
{{- $images := list }}
{{- $vms := list "nomad-vm" (print "nomad-vm" $suffix) }}
{{- $nodeKeys := .Values.config.nodeLabels | default dict | keys }}
{{- range .Values.config.virtualNodes | default (list (dict "name" (print "nomad" $suffix))) }}
  {{- $nodeKeys = .labels | default dict | keys | concat $nodeKeys }}
  {{- range .taints }}
    {{- $nodeKeys = append $nodeKeys .key }}
  {{- end }}
  {{- /* Without the class, no pod can ask for a kernel and get a runtime of the operator that has only its name. */}}
  {{- $runtimes := .runtimes | default dict }}
  {{- if and (hasKey $runtimes "nomad-sandbox") (not (dig "nomad-sandbox" "sandbox" false $runtimes)) }}
    {{- $files = without $files "sandbox.yaml" }}
  {{- end }}
  {{- if and (hasKey $runtimes "nomad-vm-pod") (not (dig "nomad-vm-pod" "vmPod" false $runtimes)) }}
    {{- $files = without $files "vmpod.yaml" }}
  {{- end }}
  {{- range $class, $runtime := $runtimes }}
    {{- if eq (dig "driver" "" $runtime) "qemu" }}
      {{- $vms = append $vms $class }}
    {{- end }}
  {{- end }}
  {{- if .burst }}
    {{- $files = append $files "burst/burst.yaml" }}
    {{- $images = append $images (get (.burst.home | default dict) "placeholderImage" | default $pause) }}
  {{- end }}
{{- end }}
{{- $namespace := .Release.Namespace }}
{{- $excluded := list "kube-system" (print "nomad-kubelet-burst" $suffix) $namespace | uniq }}
{{- range uniq $files }}
{{- $text := $.Files.Get . }}
{{- if and $suffix (eq . "storage.yaml") }}
  {{- /* The CSIDriver objects exist once. */}}
  {{- $text = splitList "---\n" $text | last }}
{{- end }}
{{- if eq . "names.yaml" }}
  {{- /* NamePolicies in embed.go makes the same copy. */}}
  {{- $text = $text | replace `'["type"]'` (append $nodeKeys "type" | uniq | sortAlpha | toJson | quote) }}
  {{- $text = print $text "---\n" ($text | replace "nomad-kubelet-names" "nomad-kubelet-slips" | replace "[Warn]" "[Deny]"
    | replace "refuses, expression: 'false'" "refuses, expression: 'true'") }}
{{- end }}
{{- if ne . "serviceaccount.yaml" }}
  {{- $text = include "nomad-kubelet.ofSite" (list $.Values.config.site $text) }}
{{- end }}
---
{{ $text
  | replace `["kubernetes.io/kubelet-serving"]` (include "nomad-kubelet.signer" $ | list | toJson)
  | replace `["system:node:nomad"]` (toJson $users)
  | replace (toJson (list $pause)) (toJson (uniq $images))
  | replace `'["nomad-vm"]'` (uniq $vms | toJson | quote)
  | replace `["nomad"]` (toJson $nodes)
  | replace "[nomad]" (toJson $nodes)
  | replace `[kube-system, nomad-kubelet-burst]` (toJson $excluded)
  | replace "namespace: kube-system" (printf "namespace: %q" $namespace)
  | replace "serviceaccount:kube-system:" (printf "serviceaccount:%s:" $namespace) }}
{{- end }}
