# The agent cannot connect to a sandbox without a network.
apiVersion: v1
kind: Pod
metadata:
  name: p
  namespace: default
  uid: dddddddd-dddd-4ddd-8ddd-dddddddddddd
  annotations: {nomad-kubelet.io/sandbox-network: none}
spec:
  runtimeClassName: nomad-sandbox
  containers:
    - name: c
      image: busybox:1.36
      livenessProbe: {exec: {command: ["true"]}}
      readinessProbe: {tcpSocket: {port: 80}}
      lifecycle: {preStop: {httpGet: {port: 80}}}
