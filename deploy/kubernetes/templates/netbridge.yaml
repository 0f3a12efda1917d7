{{- if include "nomad-kubelet.podNetwork" . }}
{{- $network := .Values.podNetwork }}
{{- $consul := dict "address" $network.consulAddress }}
{{- $nomad := pick .Values.config.nomad "address" "region" "tlsServerName" }}
{{- range list "token" "ca" "cert" "key" }}
  {{- $_ := set $consul (print . "File") (print "/etc/netbridge/tokens/consul_" .) }}
  {{- $_ := set $nomad (print . "File") (print "/etc/netbridge/tokens/nomad_" .) }}
{{- end }}
{{- $agent := dict "node" (dict "kind" "k8s") "consul" (deepCopy $consul) }}
{{- if dig "fabric" "nodeTokens" false $network }}
  {{- $_ := set $agent.consul "tokenFile" "/var/lib/netbridge/consul_token" }}
{{- end }}
{{- $controller := dict "consul" $consul "nomad" $nomad "leaderElection" (dict "namespace" .Release.Namespace) }}
{{- $manifest := .Files.Get "netbridge/netbridge.yaml" }}
{{- if not $network.consulAddress }}
  {{- /* nomad-setup creates this namespace. PodNetwork.Validate in internal/config has the same checks. */}}
  {{- range list $agent $controller }}
    {{- $_ := set (unset . "consul") "kubernetes" (dict "recordsNamespace" "netbridge-records") }}
  {{- end }}
  {{- range $key, $value := dict "fabric.nodeTokens" (dig "fabric" "nodeTokens" false $network)
    "agent.consul" (dig "agent" "consul" "" $network) "controller.consul" (dig "controller" "consul" "" $network)
    "controller.export.names" (dig "controller" "export" "names" "" $network)
    "controller.export.node" (dig "controller" "export" "node" "" $network) }}
    {{- if $value }}
      {{- fail (printf "podNetwork.%s needs Consul: remove it, or set podNetwork.consulAddress" $key) }}
    {{- end }}
  {{- end }}
  {{- /* The agents have no Secret, and the controller creates no Services. */}}
  {{- $manifest = $manifest | replace "secretName: netbridge-agent\n" "secretName: netbridge-agent\n            optional: true\n"
    | replace "[list, watch, create, delete]" "[list, watch]" }}
  {{- if not (dig "controller" "nomadImports" "" $network) }}
    {{- /* It still deletes the endpoints of a withdrawn permission. */}}
    {{- $manifest = $manifest | replace "[list, watch, create, update, delete]" "[list, watch, delete]" }}
  {{- end }}
{{- end }}
{{- if lookup "apps/v1" "DaemonSet" .Release.Namespace "netbridge-agent" }}
  {{- with lookup "v1" "ConfigMap" .Release.Namespace "netbridge" | dig "data" "agent.yaml" "" }}
    {{- if eq (contains "recordsNamespace:" .) (not (not $network.consulAddress)) }}
      {{- fail (print "podNetwork.consulAddress: the store of a running pod network cannot change: "
        "nomad-kubelet nomad-setup prints the steps") }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $files := dict
  "agent.yaml" (mergeOverwrite $agent (default dict $network.agent) | toYaml)
  "controller.yaml" (mergeOverwrite $controller (default dict $network.controller) | toYaml) }}
{{- $version := semver .Capabilities.KubeVersion.Version }}
{{- $kubeProxy := printf "registry.k8s.io/kube-proxy:v%d.%d.%d" $version.Major $version.Minor $version.Patch }}
{{- $user := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- range $key, $id := pick (default dict .Values.podSecurityContext) "runAsUser" "runAsGroup" "fsGroup" }}
  {{- if not (kindIs "invalid" $id) }}
    {{- $_ := set $user $key (int64 $id) }}
  {{- end }}
{{- end }}
{{- /* The placement is only for the controller. The agent must run on each node. */}}
{{- $selector := merge (dict) (default dict .Values.nodeSelector) (dict "kubernetes.io/os" "linux") }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: netbridge
  namespace: {{ quote .Release.Namespace }}
  labels:
    app.kubernetes.io/name: netbridge
{{- /* kubectl nomad status reads hostCIDR. */}}
data: {{ merge (pick (default dict $network.fabric) "hostCIDR") $files | toJson }}
---
{{ $manifest
  | replace "namespace: kube-system" (printf "namespace: %q" .Release.Namespace)
  | replace "OWN_IMAGE" (print .Values.image.repository ":" (default .Chart.AppVersion .Values.image.tag) | quote)
  | replace "KUBE_PROXY_IMAGE" (default $kubeProxy $network.kubeProxyImage | quote)
  | replace "securityContext: {runAsNonRoot: true}" (print "securityContext: " (toJson $user))
  | replace "{kubernetes.io/os: linux} # of the controller" (toJson $selector)
  | replace "tolerations: []" (print "tolerations: " (toJson .Values.tolerations))
  | replace "priorityClassName: system-cluster-critical" (print "priorityClassName: " (quote .Values.priorityClassName))
  | replace "imagePullPolicy: IfNotPresent" (print "imagePullPolicy: " (quote .Values.image.pullPolicy))
  | replace "CHECKSUM" (toJson $files | sha256sum | quote)
  | replace "imagePullSecrets: []" (print "imagePullSecrets: " (toJson .Values.imagePullSecrets)) }}
{{- end }}
