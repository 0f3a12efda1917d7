# The input of TestVMDefinitions. The files of all released versions depend on it.
apiVersion: v1
kind: Pod
metadata:
  name: vm
  namespace: default
  uid: bbbbbbbb-7777-4777-8777-777777777777
  annotations: {nomad-kubelet.io/vm-root-volume: root, nomad-kubelet.io/vm-on-stop: suspend}
spec:
  runtimeClassName: nomad-vm
  containers:
  - name: vm
    image: scratch
    volumeMounts:
    - {name: data, mountPath: /data, subPath: a}
    - {name: memory, mountPath: /memory}
    - {name: kube-api-access-x7k2p, mountPath: /token, readOnly: true}
  volumes:
  - {name: root, persistentVolumeClaim: {claimName: root}}
  - {name: data, persistentVolumeClaim: {claimName: data}}
  - {name: memory, emptyDir: {medium: Memory, sizeLimit: 8Mi}}
  - {name: kube-api-access-x7k2p, projected: {sources: [{serviceAccountToken: {path: token}}]}}
