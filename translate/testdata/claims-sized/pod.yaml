# Even a reader waits for the mount of a volume with an enforced size, and needs an agent that can mount it.
apiVersion: v1
kind: Pod
metadata: {name: p, namespace: default, uid: bbbbbbbb-6666-4666-8666-666666666661}
spec:
  containers: [{name: c, image: "c:1", volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data, readOnly: true}}]
