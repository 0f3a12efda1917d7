apiVersion: v1
kind: Namespace
metadata:
  name: queue
  labels: {burst: enabled}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: redis, namespace: queue}
spec:
  selector:
    matchLabels: {app: redis}
  template:
    metadata:
      labels: {app: redis}
    spec:
      containers:
        - name: redis
          image: redis:7.0
          # Only for this example: no password, and no persistence.
          args: [--protected-mode, "no", --save, ""]
          readinessProbe:
            tcpSocket: {port: 6379}
            periodSeconds: 2
---
apiVersion: v1
kind: Service
metadata: {name: redis, namespace: queue}
spec:
  selector: {app: redis}
  ports: [{port: 6379}]
---
# Each worker takes one task every three seconds.
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker, namespace: queue}
spec:
  replicas: 0
  selector:
    matchLabels: {app: worker}
  template:
    metadata:
      labels: {app: worker}
    spec:
      containers:
        - name: worker
          image: busybox:1.36
          command: [sh, -c, 'trap exit TERM; while sleep 3; do printf "LPOP tasks\nQUIT\n" | nc redis 6379; done']
          resources:
            requests: {cpu: 100m, memory: 16Mi}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata: {name: worker, namespace: queue}
spec:
  scaleTargetRef: {name: worker}
  maxReplicaCount: 3
  pollingInterval: 2
  cooldownPeriod: 10
  triggers:
    - type: redis
      metadata: {address: "redis.queue.svc.cluster.local:6379", listName: tasks, listLength: "5"}
