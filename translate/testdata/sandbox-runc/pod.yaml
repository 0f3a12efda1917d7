# No setting makes a sandboxed pod run with runc, or in the client's network.
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: default, uid: dddddddd-dddd-4ddd-8ddd-dddddddddddd}
spec:
  runtimeClassName: nomad-sandbox
  containers: [{name: c, image: "busybox:1.36"}]
