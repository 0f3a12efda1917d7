# A pod that never starts, and an object after it that needs no wait.
apiVersion: v1
kind: Pod
metadata: {name: stuck}
spec:
  containers: [{name: c, image: "busybox:1.36", resources: {requests: {memory: 4Ti}}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: last}
