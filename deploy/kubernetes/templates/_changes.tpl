{{- /*
nomad-kubelet goes on serving a Node with pods that the values no longer have (internal/cluster/configguard). So the
names of the installed role stay while one of the dropped names has a Node. The argument is a list of the role's name
and the wanted names. The result is JSON.
*/}}
{{- define "nomad-kubelet.withInstalledNodes" }}
{{- $wanted := dict }}
{{- range last . }}{{ $_ := set $wanted . true }}{{ end }}
{{- $dropped := dict }}
{{- range lookup "rbac.authorization.k8s.io/v1" "ClusterRole" "" (first .) | dig "rules" list }}
  {{- if has "nodes/status" (default list .resources) }}
    {{- range .resourceNames }}
      {{- if not (hasKey $wanted .) }}{{ $_ := set $dropped . true }}{{ end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $kept := list }}
{{- if $dropped }}
  {{- range lookup "v1" "Node" "" "" | dig "items" list }}
    {{- if and (not $kept) (hasKey $dropped .metadata.name) (dig "labels" "nomad-kubelet.io/provided-by" "" .metadata) }}
      {{- $kept = keys $dropped | sortAlpha }}
    {{- end }}
  {{- end }}
{{- end }}
{{- concat (last .) $kept | toJson }}
{{- end }}
