{{- $_ := required "config.nomad.address is missing: use the values file of nomad-kubelet nomad-setup"
  .Values.config.nomad.address }}
{{- $fixed := dict "healthAddress" ":10248" "leaderElection" (dict "namespace" .Release.Namespace) }}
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
