# Of several default classes, Kubernetes takes the newest. Nothing provisions this one.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: cloud-disk
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
provisioner: disk.example.com
