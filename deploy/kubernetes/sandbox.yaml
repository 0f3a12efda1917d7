# The containers of pods with runtimeClassName: nomad-sandbox run in gVisor (docs/pods/sandboxes.md).
# The class adds the node selector and the toleration for virtual nodes to them.
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata:
  name: nomad-sandbox
  labels:
    app.kubernetes.io/name: nomad-kubelet
handler: nomad-sandbox
# For gVisor's kernel. It is added to the request and the limit of the pod.
overhead:
  podFixed:
    memory: 48Mi
scheduling:
  nodeSelector:
    type: virtual-kubelet
    runtime.nomad-kubelet.io/nomad-sandbox: "true"
  tolerations:
    - key: nomad-kubelet.io/provider
      operator: Equal
      value: nomad
      effect: NoSchedule
