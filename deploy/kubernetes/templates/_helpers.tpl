{{- define "nomad-kubelet.signer" }}
{{- dig "kubelet" "signerName" "" .Values.config | default "kubernetes.io/kubelet-serving" }}
{{- end }}

{{- /* It is empty without a pod network. */}}
{{- define "nomad-kubelet.podNetwork" }}
{{- if or .Values.podNetwork.enabled .Values.podNetwork.consulAddress }}true{{ end }}
{{- end }}

{{- /* In the network of a node, its kubelet already has the ports 10248 and 10250. */}}
{{- define "nomad-kubelet.healthPort" }}{{ if .Values.hostNetwork }}10348{{ else }}10248{{ end }}{{ end }}

{{- define "nomad-kubelet.kubeletPort" }}
{{- dig "kubelet" "port" 0 .Values.config | default (ternary 10350 10250 (not (not .Values.hostNetwork))) }}
{{- end }}

{{- define "nomad-kubelet.webhookAddress" }}
{{- .Values.config.webhookAddress | default (ternary ":10349" ":9443" (not (not .Values.hostNetwork))) }}
{{- end }}

{{- /* A change of the configuration replaces the pods. */}}
{{- define "nomad-kubelet.podAnnotations" }}
{{- $checksum := include (print .Template.BasePath "/config.yaml") . | sha256sum }}
{{- merge (dict "checksum/config" $checksum) (default dict .Values.podAnnotations) | toJson }}
{{- end }}

{{- define "nomad-kubelet.podSettings" -}}
priorityClassName: {{ quote .Values.priorityClassName }}
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  {{- range $key, $id := .Values.podSecurityContext }}
  {{- if not (kindIs "invalid" $id) }}
  {{ $key }}: {{ int64 $id }}
  {{- end }}
  {{- end }}
  seccompProfile:
    type: RuntimeDefault
{{- end }}

{{- define "nomad-kubelet.regularNodes" -}}
# nomad-kubelet cannot run on its own virtual nodes.
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution:
    nodeSelectorTerms:
      - matchExpressions:
          - key: type
            operator: NotIn
            values: [virtual-kubelet]
{{- end }}

{{- define "nomad-kubelet.containerSettings" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{- /* The names of all Nodes that the release can have, as JSON. They must match NodeNames in internal/config. */}}
{{- define "nomad-kubelet.nodeNames" }}
{{- $names := list }}
{{- $suffix := include "nomad-kubelet.suffix" . }}
{{- range .Values.config.virtualNodes | default (list (dict "name" (print "nomad" $suffix))) }}
  {{- $name := required "config.virtualNodes: each node requires a name" .name }}
  {{- $names = append $names $name }}
  {{- if .nodePerClient }}
    {{- range until (.maxClients | default 128 | int) }}
      {{- $names = append $names (print $name "-vnode-" (add1 .)) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- include "nomad-kubelet.withInstalledNodes" (list (print "nomad-kubelet" (include "nomad-kubelet.suffix" .)) $names) }}
{{- end }}
