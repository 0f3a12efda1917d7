# The account with which the log collector reads the metadata of pods (docs/operate/logs.md).
apiVersion: v1
kind: ServiceAccount
metadata: {name: nomad-log-collector, namespace: nomad-kubelet}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: nomad-log-collector
  namespace: nomad-kubelet
  annotations: {kubernetes.io/service-account.name: nomad-log-collector}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: nomad-log-collector}
rules: [{apiGroups: [""], resources: [pods, namespaces], verbs: [get, list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: nomad-log-collector}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: nomad-log-collector}
subjects: [{kind: ServiceAccount, name: nomad-log-collector, namespace: nomad-kubelet}]
