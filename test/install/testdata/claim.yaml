apiVersion: apps/v1
kind: StatefulSet
metadata: {name: diary}
spec:
  serviceName: diary
  selector: {matchLabels: {app: diary}}
  template:
    metadata: {labels: {app: diary}}
    spec:
      nodeSelector: {kubernetes.io/hostname: nomad}
      tolerations: [{key: nomad-kubelet.io/provider, operator: Exists}]
      terminationGracePeriodSeconds: 1
      containers:
        - name: c
          image: busybox:1.36
          command: [sh, -c, 'date >>/data/starts; sleep 1d']
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: nomad-host-volume, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
