# Additional objects for automatic bursting (docs/scale/bursting.md).
#
# The permission to patch pods would also allow changing their images. This policy limits it to one toleration and one
# label. If you rename the service account, also rename it in all policies.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-burst
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods]}]
  matchConditions:
    - name: nomad-kubelet
      expression: request.userInfo.username == "system:serviceaccount:kube-system:nomad-kubelet"
  variables:
    - {name: labels, expression: "object.metadata.?labels.orValue({})"}
    - {name: oldLabels, expression: "oldObject.metadata.?labels.orValue({})"}
  validations:
    - message: nomad-kubelet may not change the pods in kube-system and in its own namespace
      expression: request.namespace != "kube-system" && request.namespace != request.userInfo.username.split(":")[2]
    - message: nomad-kubelet may change only pods that have no node
      expression: "!has(oldObject.spec.nodeName)"
    # These are all other fields that an update of a pod can change.
    - message: nomad-kubelet may change only the tolerations and the labels of a pod
      expression: >-
        object.spec.containers == oldObject.spec.containers &&
        object.spec.?initContainers == oldObject.spec.?initContainers &&
        object.spec.?activeDeadlineSeconds == oldObject.spec.?activeDeadlineSeconds &&
        object.spec.?terminationGracePeriodSeconds == oldObject.spec.?terminationGracePeriodSeconds &&
        object.spec.?schedulingGates == oldObject.spec.?schedulingGates &&
        object.spec.?nodeSelector == oldObject.spec.?nodeSelector &&
        object.spec.?affinity == oldObject.spec.?affinity &&
        object.metadata.?annotations == oldObject.metadata.?annotations &&
        object.metadata.?finalizers == oldObject.metadata.?finalizers &&
        object.metadata.?generateName == oldObject.metadata.?generateName &&
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences
    # The API server itself forbids removing a toleration.
    - message: nomad-kubelet may add only a toleration for nomad-kubelet.io/provider
      expression: >-
        object.spec.?tolerations.orValue([]).all(t, t in oldObject.spec.?tolerations.orValue([]) ||
        t.?key.orValue("") == "nomad-kubelet.io/provider" && t.?operator.orValue("") == "Equal" &&
        t.?effect.orValue("") == "NoSchedule")
    - message: nomad-kubelet must add the label nomad-kubelet.io/burst=allowed, and may change no other label
      expression: >-
        variables.labels[?"nomad-kubelet.io/burst"].orValue("") == "allowed" &&
        variables.labels.all(k, k == "nomad-kubelet.io/burst" || k in variables.oldLabels) &&
        variables.oldLabels.all(k, k in variables.labels && variables.labels[k] == variables.oldLabels[k])
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-burst
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-burst
  validationActions: [Deny]
---
# nomad-kubelet may create only pods that do nothing. The chart replaces the image with burst.home.placeholderImage.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-placeholder
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}]
  matchConditions:
    - name: nomad-kubelet
      expression: request.userInfo.username == "system:serviceaccount:kube-system:nomad-kubelet"
  validations:
    - message: nomad-kubelet may create only placeholders
      expression: >-
        object.spec.?priorityClassName.orValue("") == "nomad-kubelet-placeholder" &&
        !has(object.spec.nodeName) && !has(object.spec.initContainers) && !has(object.spec.volumes) &&
        object.spec.containers.all(c, c.image in ["registry.k8s.io/pause:3.10.1"] && !has(c.command) &&
        !has(c.lifecycle) && !has(c.livenessProbe) && !has(c.readinessProbe) && !has(c.startupProbe))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-placeholder
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-placeholder
  validationActions: [Deny]
---
apiVersion: v1
kind: Namespace
metadata:
  name: nomad-kubelet-burst
  labels:
    app.kubernetes.io/name: nomad-kubelet
    pod-security.kubernetes.io/enforce: restricted
---
# cluster-autoscaler adds no nodes for pods with a priority below -10.
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: nomad-kubelet-placeholder
  labels:
    app.kubernetes.io/name: nomad-kubelet
value: -1000
preemptionPolicy: Never
description: Placeholders reserve capacity for burst pods. Other pods preempt them.
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet-burst
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  # Add the toleration.
  - {apiGroups: [""], resources: [pods], verbs: [patch]}
  # Evaluate burst.namespaceSelector.
  - {apiGroups: [""], resources: [namespaces], verbs: [list, watch]}
  # Hold back the pods that one of these policies selects.
  - {apiGroups: [cilium.io], resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies], verbs: [list]}
  - {apiGroups: [crd.projectcalico.org], resources: [networkpolicies, globalnetworkpolicies], verbs: [list]}
  - {apiGroups: [projectcalico.org], resources: [networkpolicies, globalnetworkpolicies], verbs: [list]}
  - apiGroups: [policy.networking.k8s.io]
    resources: [adminnetworkpolicies, baselineadminnetworkpolicies, clusternetworkpolicies]
    verbs: [list]
  # Move pods back, if their workload has all its replicas.
  - {apiGroups: [apps], resources: [replicasets, statefulsets], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: nomad-kubelet-burst
  labels:
    app.kubernetes.io/name: nomad-kubelet
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: nomad-kubelet-burst}
subjects: [{kind: ServiceAccount, name: nomad-kubelet, namespace: kube-system}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: nomad-kubelet-burst
  namespace: nomad-kubelet-burst
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  # Create and delete placeholders.
  - {apiGroups: [""], resources: [pods], verbs: [create, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: nomad-kubelet-burst
  namespace: nomad-kubelet-burst
  labels:
    app.kubernetes.io/name: nomad-kubelet
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: nomad-kubelet-burst}
subjects: [{kind: ServiceAccount, name: nomad-kubelet, namespace: kube-system}]
