# No regular node can run these pods, so they burst.
apiVersion: apps/v1
kind: Deployment
metadata: {name: roaming}
spec:
  replicas: 2
  selector:
    matchLabels: {app: roaming}
  template:
    metadata:
      labels: {app: roaming}
    spec:
      nodeSelector: {type: virtual-kubelet}
      tolerations: [{key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 1}]
      containers: [{name: c, image: "busybox:1.36", command: [sh, -c, "trap exit TERM; sleep 1d & wait"]}]
