# The permissions that nomad-kubelet needs in Kubernetes. `nomad-kubelet doctor` checks each of them. The chart replaces
# the node name "nomad" with the names of your virtual nodes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  # Act as the kubelet of each virtual node. The API server then allows what it allows a kubelet: to update the pods of
  # this node, and to get their Secrets, ConfigMaps and tokens.
  - apiGroups: [""]
    resources: [users]
    resourceNames: ["system:node:nomad"]
    verbs: [impersonate]
  - apiGroups: [""]
    resources: [groups]
    resourceNames: ["system:nodes"]
    verbs: [impersonate]
  # Create and update the virtual nodes. A kubelet may not change its taints. admission.yaml limits create.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch, create]
  - apiGroups: [""]
    resources: [nodes, nodes/status]
    resourceNames: [nomad]
    verbs: [patch, update]
  # With nodePerClient, delete the Nodes that are no longer needed.
  - apiGroups: [""]
    resources: [nodes]
    resourceNames: [nomad]
    verbs: [delete]
  # Watch pods. Volumes and bursting also need the pods that have no node yet.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  # Create events for pods and nodes. patch updates the count of repeated events. With list,
  # `nomad-kubelet doctor` finds why a pod waits.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch, list]
  # Read the CA of the certificate with which the API server calls kubelets.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [extension-apiserver-authentication]
    verbs: [get, list, watch]
  # Read the claims and volumes of pods. Create and delete volumes for the claims of
  # StorageClass nomad-host-volume. update removes the selected node from a claim, so that
  # the scheduler selects another one. With volumes.noProvisioning, nomad-kubelet does not
  # read storageclasses. admission.yaml limits the changes.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, update]
  # Report the new capacity of an expanded claim.
  - apiGroups: [""]
    resources: [persistentvolumeclaims/status]
    verbs: [update]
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
  # Warn if the API server calls a Service whose pods are all on Nomad.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    verbs: [list]
  - apiGroups: [apiregistration.k8s.io]
    resources: [apiservices]
    verbs: [list]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    verbs: [list]
  # Warn if the load balancer of an Ingress targets pods on Nomad.
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [list]
  # Set the environment variables for Services (enableServiceLinks).
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch]
  # Refuse the pods with NetworkPolicies, if they are not enforced on Nomad clients.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  # Authenticate and authorize the callers of the kubelet API (logs, exec).
  - apiGroups: [authentication.k8s.io]
    resources: [tokenreviews]
    verbs: [create]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
  # `kubectl nomad volume` proves its user with a request for this signer, which issues no certificates. admission.yaml
  # protects the requests for other signers.
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [list, watch, delete]
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests/status]
    verbs: [update]
  - apiGroups: [certificates.k8s.io]
    resources: [signers]
    resourceNames: [nomad-kubelet.io/volume]
    verbs: [sign]
  # A move keeps the claims of a workload together, even while it has no pod.
  - apiGroups: [apps]
    resources: [statefulsets, deployments]
    verbs: [list]
  - apiGroups: [batch]
    resources: [cronjobs]
    verbs: [list]
  # Prefer victims whose budget allows a preemption.
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [list, watch]
  # Move the pod of a Job off a full client only if the Job has retries to spare.
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get]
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
