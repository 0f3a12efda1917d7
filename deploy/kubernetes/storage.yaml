# The driver name of PersistentVolumes that are Nomad host volumes. With attachRequired:
# false, Kubernetes creates no VolumeAttachments for them.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: host-volume.nomad-kubelet.io
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  attachRequired: false
  podInfoOnMount: false
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
---
# The same for volumes of Nomad's CSI plugins.
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata:
  name: csi.nomad-kubelet.io
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  attachRequired: false
  podInfoOnMount: false
  fsGroupPolicy: File
  volumeLifecycleModes: [Persistent]
---
# Each claim gets a directory on a Nomad client when its first pod is scheduled. All pods
# with this claim run on that client.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: nomad-host-volume
  labels:
    app.kubernetes.io/name: nomad-kubelet
  annotations:
    # Set "true" to use this class for claims without a class.
    storageclass.kubernetes.io/is-default-class: "false"
provisioner: host-volume.nomad-kubelet.io
reclaimPolicy: Delete
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
# Only virtual nodes support these volumes.
allowedTopologies:
  - matchLabelExpressions:
      - key: type
        values: [virtual-kubelet]
