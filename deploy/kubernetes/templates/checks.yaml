{{- if not (include "nomad-kubelet.podNetwork" .) }}
  {{- $agents := lookup "apps/v1" "DaemonSet" .Release.Namespace "netbridge-agent" }}
  {{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $agents) .Release.Name }}
    {{- fail (print "podNetwork: the pod network is installed, and the pods on Nomad would lose it: "
      "set podNetwork.enabled or podNetwork.consulAddress again") }}
  {{- end }}
{{- end }}
