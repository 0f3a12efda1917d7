# The volume for the claim on the kubelet. It is reserved for that claim, so nothing is provisioned.
apiVersion: v1
kind: PersistentVolume
metadata: {name: NODE}
spec:
  claimRef: {namespace: default, name: NODE}
  accessModes: [ReadWriteOnce]
  capacity: {storage: 2Gi}
  local: {path: DIRECTORY}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [NODE]}]
