# The test replaces ROUND with the name of a pod, and VOLUME with that of a claim.
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: VOLUME, labels: {part: guest-claim}}
spec:
  storageClassName: nomad-host-volume
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 64Mi}}
---
apiVersion: v1
kind: Pod
metadata:
  name: guest-ROUND
  labels: {part: guest, app: guest-ROUND}
  annotations:
    nomad-kubelet.io/vm-root-volume: root
    nomad-kubelet.io/vm-on-stop: suspend
    nomad-kubelet.io/vm-network: tap
    nomad-kubelet.io/vm-tpm: "true"
    nomad-kubelet.io/vm-cpu-features: hyperv
spec:
  runtimeClassName: nomad-vm
  terminationGracePeriodSeconds: 200
  containers:
    - name: c
      image: /var/lib/nomad-kubelet/images/demo.img
      resources: {requests: {cpu: 100m, memory: 192Mi}}
      startupProbe: {exec: {command: ["true"]}, periodSeconds: 5, timeoutSeconds: 20, failureThreshold: 100}
      readinessProbe: {httpGet: {port: 8080}, periodSeconds: 5, timeoutSeconds: 20}
  volumes:
    - {name: root, persistentVolumeClaim: {claimName: VOLUME}}
---
# The guest is a boot sector that stores a float into video memory, which KVM cannot do.
apiVersion: v1
kind: Pod
metadata: {name: broken-ROUND, labels: {part: broken, app: broken-ROUND}}
spec:
  runtimeClassName: nomad-vm
  restartPolicy: Never
  containers:
    - name: c
      image: /var/lib/nomad-kubelet/images/broken.img
      resources: {requests: {cpu: 100m, memory: 64Mi}}
---
apiVersion: v1
kind: Pod
metadata: {name: vmpod-ROUND, labels: {part: vmpod, app: vmpod-ROUND}}
spec:
  runtimeClassName: nomad-vm-pod
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [sh, -c, "echo written >/data/file; exec sleep 1d"]
      resources: {requests: {cpu: 100m}, limits: {memory: 64Mi}}
      volumeMounts: [{name: data, mountPath: /data}]
  volumes: [{name: data, emptyDir: {}}]
---
apiVersion: v1
kind: Pod
metadata: {name: sandbox-ROUND, labels: {part: sandbox, app: sandbox-ROUND}}
spec:
  runtimeClassName: nomad-sandbox
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [sleep, 1d]
      resources: {requests: {cpu: 100m}, limits: {memory: 64Mi}}
