{{- $_ := required "config.nomad.address is missing: use the values file of nomad-kubelet nomad-setup"
  .Values.config.nomad.address }}
{{- $fixed := dict "healthAddress" ":10248" "leaderElection" (dict "namespace" .Release.Namespace) }}
{{- if .Values.podNetwork.consulAddress }}
  {{- /* The first name server is the netbridge agent. The second answers while the agent restarts. */}}
  {{- $dns := list "169.254.20.53" (lookup "v1" "Service" "kube-system" "kube-dns" | dig "spec" "clusterIP" "") }}
  {{- $nodes := .Values.config.virtualNodes | default (list (dict "name" "nomad")) | deepCopy }}
  {{- range $nodes }}
    {{- if eq (default "cni/netbridge" .network) "cni/netbridge" }}
      {{- $_ := merge . (dict "network" "cni/netbridge" "clusterDNS" (compact $dns)) }}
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
