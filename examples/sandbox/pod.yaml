# A sandbox that keeps running, for kubectl exec.
apiVersion: v1
kind: Pod
metadata:
  name: hello-sandbox
spec:
  runtimeClassName: nomad-sandbox
  automountServiceAccountToken: false
  containers:
    - name: shell
      image: busybox:1.36
      command: ["sh", "-c", "trap exit TERM; while :; do sleep 3600 & wait; done"]
      resources:
        requests: {cpu: 10m}
        limits: {memory: 64Mi, ephemeral-storage: 100Mi}
