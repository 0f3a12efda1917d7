# The test replaces ROUND with the name of a pod. The guest is a boot sector with an endless loop.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: root, labels: {part: claim}}
spec:
  storageClassName: nomad-host-volume
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 16Mi}}
---
apiVersion: v1
kind: Pod
metadata:
  name: vm-ROUND
  labels: {part: vm, app: vm-ROUND}
  annotations:
    nomad-kubelet.io/vm-root-volume: root
    nomad-kubelet.io/vm-on-stop: suspend
    nomad-kubelet.io/vm-tpm: "true"
spec:
  runtimeClassName: nomad-vm
  restartPolicy: Never
  terminationGracePeriodSeconds: 200
  containers:
    - name: c
      image: /var/lib/nomad-kubelet/images/loop.img
      resources: {limits: {cpu: 100m, memory: 64Mi}}
  volumes:
    - {name: root, persistentVolumeClaim: {claimName: root}}
