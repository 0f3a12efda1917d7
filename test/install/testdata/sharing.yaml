# The workloads of TestSharing that start on clients with room.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: important}
value: 1000000
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
        - name: db
          image: busybox:1.36
          command: [sh, -c, "echo start >>/data/starts; trap exit TERM; sleep 1d & wait"]
          resources: {requests: {memory: 512Mi}}
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: nomad-host-volume, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db}
spec: {selector: {matchLabels: {app: db}}, maxUnavailable: 0}
---
# One victim for each client.
apiVersion: apps/v1
kind: Deployment
metadata: {name: spare}
spec:
  replicas: 3
  selector: {matchLabels: {app: spare}}
  template:
    metadata: {labels: {app: spare}}
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: spare}}}
      containers:
        - name: spare
          image: busybox:1.36
          command: [sh, -c, "trap exit TERM; sleep 1d & wait"]
          resources: {requests: {memory: 400Mi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: web, image: "busybox:1.36", command: [sh, -c, "trap exit TERM; sleep 1d & wait"]}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: sandboxes}
spec:
  parallelism: 3
  completions: 3
  backoffLimit: 0
  template:
    spec:
      runtimeClassName: nomad-sandbox
      restartPolicy: Never
      containers: [{name: c, image: "busybox:1.36", command: [sh, -c, "dmesg | grep gVisor"]}]
