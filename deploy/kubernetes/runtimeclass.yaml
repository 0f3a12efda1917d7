# Pods with runtimeClassName: nomad-vm run as virtual machines, with Nomad's qemu driver.
# The class adds the node selector and the toleration for virtual nodes to them.
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata:
  name: nomad-vm
  labels:
    app.kubernetes.io/name: nomad-kubelet
handler: nomad-vm
scheduling:
  nodeSelector:
    type: virtual-kubelet
    runtime.nomad-kubelet.io/nomad-vm: "true"
  tolerations:
    - key: nomad-kubelet.io/provider
      operator: Equal
      value: nomad
      effect: NoSchedule
