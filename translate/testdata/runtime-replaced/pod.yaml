# Another runtime of Docker would replace ours, which isolates the pod from Nomad.
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: default, uid: dddddddd-dddd-4ddd-8ddd-dddddddddddd}
spec:
  runtimeClassName: gvisor
  containers: [{name: c, image: "busybox:1.36"}]
