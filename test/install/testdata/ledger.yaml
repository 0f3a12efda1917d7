apiVersion: apps/v1
kind: StatefulSet
metadata: {name: ledger}
spec:
  serviceName: ledger
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete} # so the claim has an owner
  selector: {matchLabels: {app: ledger}}
  template:
    metadata: {labels: {app: ledger}}
    spec:
      terminationGracePeriodSeconds: 3
      containers:
        - name: c
          image: busybox:1.36
          env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.uid}}}]
          command: [sh, -c, 'while :; do echo $POD >>/data/writers; usleep 200000; done']
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOncePod], resources: {requests: {storage: 1Mi}}}
