# The job has only the IDs of shared volumes.
apiVersion: v1
kind: Pod
metadata: {name: report, namespace: default, uid: 5d0c3c0e-7f4b-4a55-9a57-0c1f4b1f6a10}
spec:
  restartPolicy: Never
  containers:
  - name: report
    image: busybox
    volumeMounts:
    - {name: inline, mountPath: /in, subPath: today}
    - {name: claim, mountPath: /out}
  volumes:
  - {name: inline, nfs: {server: nas.example.com, path: /exports/team/input, readOnly: true}}
  - {name: claim, persistentVolumeClaim: {claimName: results}}
