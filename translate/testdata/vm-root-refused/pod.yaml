apiVersion: v1
kind: Pod
metadata:
  name: vm
  namespace: default
  uid: bbbbbbbb-8888-4888-8888-888888888888
  annotations:
    nomad-kubelet.io/vm-root-volume: root
    nomad-kubelet.io/vm-on-stop: suspend
    nomad-kubelet.io/vm-firmware-vars: /var/lib/images/OVMF_VARS_4M.fd
    nomad-kubelet.io/vm-tpm: "yes"
    nomad-kubelet.io/vm-disk-bus: ide
    nomad-kubelet.io/vm-network-card: rtl8139
    nomad-kubelet.io/vm-cds: |
      /etc/shadow
      installer.iso
      https://example.com/installer.iso sha256:1234
spec:
  runtimeClassName: nomad-vm
  containers:
  - name: vm
    image: scratch
    volumeMounts:
    - {name: root, mountPath: /root}
    - {name: cache, mountPath: /cache}
  volumes:
  - {name: root, persistentVolumeClaim: {claimName: root, readOnly: true}}
  - {name: cache, emptyDir: {}}
