# This pod takes most of the 2 CPUs of the demo's regular node. In another cluster, change the request.
apiVersion: v1
kind: Pod
metadata:
  name: filler
  labels:
    nomad-kubelet.io/burst: never
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: filler
      image: busybox:1.36
      command: [sleep, 365d]
      resources:
        requests: {cpu: 1400m}
