# A pod whose root is an ordinary user on its Nomad client. See docs/pods/user-namespaces.md.
apiVersion: v1
kind: Pod
metadata:
  name: own-users
spec:
  hostUsers: false
  nodeSelector:
    type: virtual-kubelet
  tolerations:
    - key: nomad-kubelet.io/provider
      operator: Exists
  terminationGracePeriodSeconds: 1
  containers:
    - name: main
      image: busybox:1.36
      command: [sleep, 1d]
