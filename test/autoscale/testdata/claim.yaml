apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec:
  storageClassName: nomad-host-volume
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Mi}}
