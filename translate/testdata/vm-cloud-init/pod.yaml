# The agent creates a disk with cloud-init's files. The job contains no secrets.
apiVersion: v1
kind: Pod
metadata:
  name: vm
  namespace: default
  uid: dddddddd-dddd-4ddd-8ddd-dddddddddddd
  annotations:
    nomad-kubelet.io/vm-user-data-from: cloud-init/config
    nomad-kubelet.io/vm-ssh-keys: |
      ssh-ed25519 AAAAC3Nz a@b
      ssh-ed25519 AAAAC3Nx c@d
spec:
  runtimeClassName: nomad-vm
  hostname: db
  volumes: [{name: cloud-init, secret: {secretName: seed}}]
  containers:
  - name: vm
    image: /var/lib/images/debian.qcow2
    stdin: true
    tty: true
    resources: {requests: {cpu: "2", memory: 512Mi}, limits: {memory: 512Mi, ephemeral-storage: 10Gi}}
