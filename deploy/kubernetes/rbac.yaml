# The permissions that nomad-kubelet needs in Kubernetes. `nomad-kubelet doctor` checks
# each of them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  # Create virtual nodes, and update their labels and taints. nomad-kubelet never deletes a
  # node.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch, create, patch, update]
  # Update the capacity and conditions of virtual nodes.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch, update]
  # Watch the pods of virtual nodes, and remove terminated pods.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch, delete]
  # Update the status of pods.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  # Create events for pods and nodes. patch updates the count of repeated events.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  # Read the values for environment variables and volumes, and watch their changes.
  # nomad-kubelet reads only objects that its pods refer to, but RBAC cannot express that.
  - apiGroups: [""]
    resources: [configmaps, secrets]
    verbs: [get, list, watch]
  # Read the claims and volumes of pods. Create and delete volumes for the claims of
  # StorageClass nomad-host-volume. update removes the selected node from a claim, so that
  # the scheduler selects another one. With volumes.noProvisioning, nomad-kubelet does not
  # read storageclasses.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, update]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses]
    verbs: [get, list, watch]
  # `nomad-kubelet doctor` checks DaemonSets, RuntimeClasses and the CSIDriver.
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [list]
  - apiGroups: [node.k8s.io]
    resources: [runtimeclasses]
    verbs: [get]
  - apiGroups: [storage.k8s.io]
    resources: [csidrivers]
    verbs: [get]
  # Set the environment variables for Services (enableServiceLinks).
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch]
  # Create an event for pods with NetworkPolicies, because they are not enforced on Nomad
  # clients.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  # Create service account tokens for projected volumes. They are bound to the pod.
  - apiGroups: [""]
    resources: [serviceaccounts/token]
    verbs: [create]
  # Authenticate and authorize the callers of the kubelet API (logs, exec).
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  # Request serving certificates (kubelet.serverTLSBootstrap). nomad-kubelet does not
  # approve them.
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [create, get, list, watch]
  # Read the UID of kube-system, which is the cluster ID in the IDs of Nomad jobs.
  - apiGroups: [""]
    resources: [namespaces]
    resourceNames: [kube-system]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: nomad-kubelet
  labels:
    app.kubernetes.io/name: nomad-kubelet
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: nomad-kubelet
subjects:
  - kind: ServiceAccount
    name: nomad-kubelet
    namespace: kube-system
---
# Renew the Leases of virtual nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: nomad-kubelet
  namespace: kube-node-lease
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: nomad-kubelet
  namespace: kube-node-lease
  labels:
    app.kubernetes.io/name: nomad-kubelet
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: nomad-kubelet
subjects:
  - kind: ServiceAccount
    name: nomad-kubelet
    namespace: kube-system
---
# Leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: nomad-kubelet
  namespace: kube-system
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: nomad-kubelet
  namespace: kube-system
  labels:
    app.kubernetes.io/name: nomad-kubelet
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: nomad-kubelet
subjects:
  - kind: ServiceAccount
    name: nomad-kubelet
    namespace: kube-system
