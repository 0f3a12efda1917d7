{{- /* The parameters of a StorageClass cannot change, so this is a second class. */}}
{{- define "nomad-kubelet.sizedClass" }}
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: nomad-sized-volume
  labels:
    app.kubernetes.io/name: nomad-kubelet
provisioner: host-volume.nomad-kubelet.io
parameters:
  enforceSize: "true"
reclaimPolicy: Delete
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
allowedTopologies:
  - matchLabelExpressions:
      - key: type
        values: [virtual-kubelet]
{{- end }}
{{- if .Values.sizedVolumes }}
{{- include "nomad-kubelet.ofSite" (list .Values.config.site (include "nomad-kubelet.sizedClass" .)) }}
{{- end }}
