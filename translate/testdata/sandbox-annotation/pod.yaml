# A pod that asks for no network must not get one because it has forgotten the RuntimeClass.
apiVersion: v1
kind: Pod
metadata:
  name: p
  namespace: default
  uid: dddddddd-dddd-4ddd-8ddd-dddddddddddd
  annotations: {nomad-kubelet.io/sandbox-network: none}
spec:
  containers: [{name: c, image: "busybox:1.36"}]
