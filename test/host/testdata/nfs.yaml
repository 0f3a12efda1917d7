---
apiVersion: v1
kind: PersistentVolume
metadata: {name: plain, labels: {part: nfs}}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  mountOptions: [nfsvers=3]
  nfs: {server: 10.77.0.2, path: /srv/nfs/plain}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: plain, labels: {part: nfs}}
spec: {volumeName: plain, storageClassName: "", accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: driver, labels: {part: nfs}}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  mountOptions: [nfsvers=4.1]
  csi:
    driver: nfs.csi.k8s.io
    volumeHandle: "10.77.0.2#srv/nfs/share#claim##"
    volumeAttributes: {server: 10.77.0.2, share: /srv/nfs/share, subdir: claim}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: driver, labels: {part: nfs}}
spec: {volumeName: driver, storageClassName: "", accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: late, labels: {part: nfs}}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteMany]
  mountOptions: [nfsvers=4.2]
  nfs: {server: 10.77.0.2, path: /srv/nfs/late}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: late, labels: {part: nfs}}
spec: {volumeName: late, storageClassName: "", accessModes: [ReadWriteMany], resources: {requests: {storage: 1Gi}}}
---
apiVersion: v1
kind: Pod
metadata: {name: nfs-writer, labels: {part: nfs, app: nfs-writer}}
spec:
  restartPolicy: Always
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [sleep, 1d]
      volumeMounts: [{name: plain, mountPath: /plain}, {name: driver, mountPath: /driver}, {name: own, mountPath: /own}]
  volumes:
    - {name: plain, persistentVolumeClaim: {claimName: plain}}
    - {name: driver, persistentVolumeClaim: {claimName: driver}}
    - {name: own, nfs: {server: 10.77.0.2, path: /srv/nfs/open/own}}
---
apiVersion: v1
kind: Pod
metadata: {name: nfs-reader, labels: {part: nfs, app: nfs-reader}}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [sh, -c, "cat /plain/file; ! touch /plain/new 2>&1"]
      volumeMounts: [{name: plain, mountPath: /plain}, {name: late, mountPath: /late}]
  volumes:
    - {name: plain, persistentVolumeClaim: {claimName: plain, readOnly: true}}
    - {name: late, persistentVolumeClaim: {claimName: late}}
---
apiVersion: v1
kind: Pod
metadata: {name: nfs-outside, labels: {part: nfs, app: nfs-outside}}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [cat, /own/file]
      volumeMounts: [{name: own, mountPath: /own}]
  volumes:
    - {name: own, nfs: {server: 10.77.0.2, path: /srv/nfs/closed}}
---
# Its path is a symbolic link to the directory of nfs-outside.
apiVersion: v1
kind: Pod
metadata: {name: nfs-link, labels: {part: nfs, app: nfs-link}}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
    - name: c
      image: busybox:1.36
      command: [cat, /own/file]
      volumeMounts: [{name: own, mountPath: /own}]
  volumes:
    - {name: own, nfs: {server: 10.77.0.2, path: /srv/nfs/open/link}}
