# A disk of the claim's size does not fit into a file system of that size.
apiVersion: v1
kind: Pod
metadata: {name: vm, namespace: default, uid: bbbbbbbb-6666-4666-8666-666666666662}
spec:
  runtimeClassName: nomad-vm
  containers: [{name: vm, image: /var/lib/images/debian.qcow2, volumeMounts: [{name: data, mountPath: /data}]}]
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
