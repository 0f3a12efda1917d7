{{- $_ := required "config.nomad.address is missing: use the values file of nomad-kubelet nomad-setup"
  .Values.config.nomad.address }}
{{- $fixed := dict "healthAddress" (print ":" (include "nomad-kubelet.healthPort" .))
  "webhookAddress" (include "nomad-kubelet.webhookAddress" .)
  "leaderElection" (dict "namespace" .Release.Namespace) }}
{{- if .Values.hostNetwork }}
  {{- $_ := set $fixed "kubelet" (dict "port" (include "nomad-kubelet.kubeletPort" . | int)) }}
{{- end }}
{{- if include "nomad-kubelet.podNetwork" . }}
  {{- /* The first name server is the netbridge agent. The second answers while the agent restarts. */}}
  {{- $servers := dig "fabric" "dns" "servers" list .Values.podNetwork | default .Values.clusterDNS }}
  {{- $second := first (default list $servers) }}
  {{- if not $second }}
    {{- $second = lookup "v1" "Service" "kube-system" "kube-dns" | dig "spec" "clusterIP" "" }}
  {{- end }}
  {{- $dns := list "169.254.20.53" $second }}
  {{- $nodes := .Values.config.virtualNodes | default (list (dict "name" "nomad")) | deepCopy }}
  {{- range $nodes }}
    {{- if eq (default "cni/netbridge" .network) "cni/netbridge" }}
      {{- $_ := merge . (dict "network" "cni/netbridge" "clusterDNS" (compact $dns)) }}
      {{- if dig "fabric" "dns" "domain" "" $.Values.podNetwork }}
        {{- $_ := merge . (dict "clusterDomain" $.Values.podNetwork.fabric.dns.domain) }}
      {{- end }}
      {{- if dig "fabric" "burstCIDR" "" $.Values.podNetwork }}
        {{- $_ := merge . (dict "burstCIDR" $.Values.podNetwork.fabric.burstCIDR) }}
      {{- end }}
      {{- $_ := set . "networkPolicies" (not $.Values.podNetwork.ignoreNetworkPolicies) }}
    {{- end }}
  {{- end }}
  {{- $_ := set $fixed "virtualNodes" $nodes }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: nomad-kubelet
  namespace: {{ quote .Release.Namespace }}
  labels:
    app.kubernetes.io/name: nomad-kubelet
data:
  config.yaml: |
    {{- mergeOverwrite (deepCopy .Values.config) $fixed | toYaml | nindent 4 }}
