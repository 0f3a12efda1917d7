# The containers of pods with runtimeClassName: nomad-vm-pod run in one VM (docs/pods/vm-pods.md).
# The class adds the node selector and the toleration for virtual nodes to them.
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata:
  name: nomad-vm-pod
  labels:
    app.kubernetes.io/name: nomad-kubelet
handler: nomad-vm-pod
# For the guest's kernel, qemu, virtiofsd and the keeper.
overhead:
  podFixed:
    memory: 256Mi
scheduling:
  nodeSelector:
    type: virtual-kubelet
    runtime.nomad-kubelet.io/nomad-vm-pod: "true"
  tolerations:
    - key: nomad-kubelet.io/provider
      operator: Equal
      value: nomad
      effect: NoSchedule
