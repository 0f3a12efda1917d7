# The root disk, the memory, the UEFI variables and the TPM are in a claim. The MAC, the user and cloud-init's ID come
# from its volume.
apiVersion: v1
kind: Pod
metadata:
  name: vm
  namespace: default
  uid: bbbbbbbb-7777-4777-8777-777777777777
  annotations:
    nomad-kubelet.io/vm-root-volume: root
    nomad-kubelet.io/vm-on-stop: suspend
    nomad-kubelet.io/vm-firmware: /var/lib/images/OVMF_CODE_4M.fd
    nomad-kubelet.io/vm-firmware-vars: /var/lib/images/OVMF_VARS_4M.fd
    nomad-kubelet.io/vm-tpm: "true"
    nomad-kubelet.io/vm-screen: "true"
    nomad-kubelet.io/vm-disk-bus: sata
    nomad-kubelet.io/vm-network-card: e1000
    nomad-kubelet.io/vm-cds: |
      https://example.com/installer.iso md5:00112233445566778899aabbccddeeff
      /var/lib/images/drivers.iso
spec:
  runtimeClassName: nomad-vm
  containers:
  - name: vm
    image: scratch
    volumeMounts:
    - {name: data, mountPath: /data}
    - {name: kube-api-access-x7k2p, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
  volumes:
  - {name: root, persistentVolumeClaim: {claimName: root}}
  - {name: data, persistentVolumeClaim: {claimName: data}}
  - {name: kube-api-access-x7k2p, projected: {sources: [{serviceAccountToken: {path: token}}]}}
