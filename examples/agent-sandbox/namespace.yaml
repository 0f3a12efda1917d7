# Each pod of this namespace runs on Nomad, and has its own kernel (docs/pods/namespaces.md).
apiVersion: v1
kind: Namespace
metadata:
  name: agents
  labels: {nomad-kubelet.io/run: sandbox}
