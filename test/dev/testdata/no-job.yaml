# Manifests without a Job or a Deployment, in a namespace of their own.
apiVersion: v1
kind: Namespace
metadata: {name: ci}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: once, namespace: ci}
---
apiVersion: v1
kind: Pod
metadata: {name: once, namespace: ci}
spec:
  serviceAccountName: once
  restartPolicy: Never
  containers: [{name: c, image: "busybox:1.36", command: ["true"]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: ci}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: c, image: "busybox:1.36", command: [sleep, 1d]}]
