{{- if .Values.monitoring.enabled }}
{{- $labels := merge (dict "app.kubernetes.io/name" "nomad-kubelet") .Values.monitoring.labels }}
{{- $suffix := include "nomad-kubelet.suffix" . }}
{{- $job := print "nomad-kubelet" $suffix }}
{{- $meta := dict "name" (print "nomad-kubelet-monitoring" $suffix) "namespace" .Release.Namespace "labels" $labels }}
{{- $nodes := list }}
{{- range .Values.config.virtualNodes | default (list (dict "name" (print "nomad" $suffix))) }}
  {{- $nodes = append $nodes (print .name (ternary "" "(-vnode-[0-9]+)?" (not .nodePerClient))) }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{ toJson $meta }}
spec:
  jobLabel: app.kubernetes.io/name
  selector:
    matchExpressions: [{key: app.kubernetes.io/name, operator: In, values: [nomad-kubelet, netbridge]}]
  podMetricsEndpoints:
    - port: metrics
      honorLabels: true
      {{- if $suffix }}
      # Otherwise, a healthy release would hide the alerts of another one.
      relabelings: [{targetLabel: job, replacement: {{ $job }}}]
      {{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{ toJson $meta }}
spec:
  {{- .Files.Get "monitoring/alerts.yaml" | replace `"nomad-kubelet"` (quote $job) | nindent 2 }}
---
apiVersion: v1
kind: ConfigMap
metadata: {{ merge (dict "labels" (dict "grafana_dashboard" "1")) $meta | toJson }}
data:
  {{ $job }}.json: {{ .Files.Get "monitoring/dashboard.json" | replace `"nomad-kubelet` (print `"` $job) | toJson }}
{{- range list "/metrics" "/metrics/cadvisor" "/metrics/probes" }}
---
# The operator's kubelet Service assumes port 10250. Node discovery finds the port of each virtual node.
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata: {{ merge (dict "name" (print "nomad-kubelet-" (base .))) $meta | toJson }}
spec:
  kubernetesSDConfigs: [{role: Node}]
  scheme: HTTPS
  metricsPath: {{ . }}
  honorLabels: true
  # The certificates are self-signed by default. The token can only read these metrics.
  tlsConfig: {insecureSkipVerify: true}
  authorization:
    credentials: {name: {{ $meta.name }}, key: token}
  relabelings:
    - {action: keep, sourceLabels: [__meta_kubernetes_node_name], regex: {{ join "|" $nodes | quote }}}
    # The dashboards of kube-prometheus require these labels.
    - {targetLabel: job, replacement: kubelet}
    - {targetLabel: metrics_path, sourceLabels: [__metrics_path__]}
    - {targetLabel: node, sourceLabels: [__meta_kubernetes_node_name]}
    # The Nodes of clients share one port.
    - sourceLabels: [__meta_kubernetes_node_label_nomad_kubelet_io_client_id, __meta_kubernetes_node_name]
      regex: .+;(.+)
      targetLabel: __metrics_path__
      replacement: /nodes/${1}{{ . }}
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{ toJson $meta }}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata: {{ merge (dict "annotations" (dict "kubernetes.io/service-account.name" $meta.name)) $meta | toJson }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {{ omit $meta "namespace" | toJson }}
rules:
  - {apiGroups: [""], resources: [nodes/metrics], resourceNames: {{ include "nomad-kubelet.nodeNames" . }}, verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{ omit $meta "namespace" | toJson }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $meta.name }}}
subjects: [{kind: ServiceAccount, name: {{ $meta.name }}, namespace: {{ quote $meta.namespace }}}]
{{- end }}
