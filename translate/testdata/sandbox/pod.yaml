# Each container has the runtime for gVisor, and the overhead. An ephemeral container is rejected.
apiVersion: v1
kind: Pod
metadata:
  name: p
  namespace: default
  uid: dddddddd-dddd-4ddd-8ddd-dddddddddddd
  annotations: {nomad-kubelet.io/sandbox-network: none}
spec:
  runtimeClassName: nomad-sandbox
  overhead: {memory: 48Mi}
  initContainers: [{name: init, image: "busybox:1.36", resources: {limits: {memory: 16Mi}}}]
  containers: [{name: c, image: "busybox:1.36", resources: {limits: {memory: 64Mi}}}]
  ephemeralContainers: [{name: debugger, image: "busybox:1.36"}]
