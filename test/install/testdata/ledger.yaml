apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  serviceName: ledger
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      nodeSelector: {kubernetes.io/hostname: nomad}
      tolerations: [{key: nomad-kubelet.io/provider, operator: Exists}]
      terminationGracePeriodSeconds: 3
      containers:
        - name: c
          image: busybox:1.36
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}]
          command: [sh, -c, 'while :; do echo $POD >>/data/writers; usleep 200000; done']
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {storageClassName: nomad-host-volume, accessModes: [ReadWriteOncePod], resources: {requests: {storage: 1Mi}}}
