apiVersion: v1
kind: Secret
metadata: {name: password}
stringData: {PASSWORD: hunter2}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: counter}
spec:
  replicas: 3
  selector: {matchLabels: {app: counter}}
  template:
    metadata: {labels: {app: counter}}
    spec:
      nodeSelector: {kubernetes.io/hostname: nomad}
      tolerations: [{key: nomad-kubelet.io/provider, operator: Exists}]
      terminationGracePeriodSeconds: 1
      containers:
        - name: c
          image: busybox:1.36
          command: [sh, -c, 'i=1; while :; do echo $i; i=$((i+1)); sleep 0.2; done']
          env: [{name: PLAIN, value: hunter2}]
          envFrom: [{secretRef: {name: password}}]
          livenessProbe: {exec: {command: ["true"]}, periodSeconds: 5, timeoutSeconds: 60}
---
# A drain skips this pod, so uninstall must delete its job and its Variable.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: wanted}
spec:
  selector: {matchLabels: {app: wanted}}
  template:
    metadata: {labels: {app: wanted}}
    spec:
      nodeSelector: {kubernetes.io/hostname: nomad}
      tolerations: [{key: nomad-kubelet.io/provider, operator: Exists}]
      terminationGracePeriodSeconds: 1
      containers: [{name: c, image: "busybox:1.36", command: [sleep, 1d], envFrom: [{secretRef: {name: password}}]}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: everywhere}
spec:
  selector: {matchLabels: {app: everywhere}}
  template:
    metadata: {labels: {app: everywhere}}
    spec:
      tolerations: [{operator: Exists}]
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
              - matchExpressions: [{key: special, operator: Exists}]
              - matchExpressions: [{key: kubernetes.io/os, operator: Exists}]
      terminationGracePeriodSeconds: 1
      containers: [{name: c, image: "busybox:1.36", command: [sleep, 1d], volumeMounts: [{name: log, mountPath: /log}]}]
      volumes: [{name: log, hostPath: {path: /var/log}}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: unbound}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
