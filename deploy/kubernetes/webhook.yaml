# Sends the pods of labelled namespaces to Nomad (docs/pods/namespaces.md). The chart adds its own namespace to the
# excluded ones. Each replica adds its certificate to caBundle.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: nomad-kubelet
  labels:
    app.kubernetes.io/name: nomad-kubelet
  annotations:
    # Otherwise, AKS edits the selectors.
    admissions.enforcer/disabled: "true"
    # The webhook only notes a refusal in the pod. The policies below refuse it, after all mutating webhooks.
    nomad-kubelet.io/policies-refuse: "true"
webhooks:
  - name: always.run.nomad-kubelet.io
    clientConfig:
      service: {namespace: kube-system, name: nomad-kubelet-webhook, path: /always}
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    # Judge the pod again if a later webhook changes it.
    reinvocationPolicy: IfNeeded
    rules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods, persistentvolumeclaims], scope: "*"}
    namespaceSelector:
      matchExpressions:
        - {key: nomad-kubelet.io/run, operator: In, values: [always]}
        - {key: nomad-kubelet.io/site, operator: DoesNotExist}
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, nomad-kubelet-burst]}
    objectSelector:
      matchExpressions:
        - {key: nomad-kubelet.io/run, operator: NotIn, values: [never]}
    matchConditions:
      - {name: not-system, expression: '!request.namespace.startsWith("kube-")'}
      - name: not-daemonset
        expression: '!object.metadata.?ownerReferences.orValue([]).exists(o, o.kind == "DaemonSet")'
  - name: sandbox.run.nomad-kubelet.io
    clientConfig:
      service: {namespace: kube-system, name: nomad-kubelet-webhook, path: /sandbox}
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Fail
    reinvocationPolicy: IfNeeded
    rules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods, persistentvolumeclaims], scope: "*"}
    namespaceSelector:
      matchExpressions:
        - {key: nomad-kubelet.io/run, operator: In, values: [sandbox]}
        - {key: nomad-kubelet.io/site, operator: DoesNotExist}
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, nomad-kubelet-burst]}
    matchConditions:
      - {name: not-system, expression: '!request.namespace.startsWith("kube-")'}
  # A second apply of a manifest would remove what the webhooks above have added. Without this webhook, the API server
  # refuses such an update. Other updates never wait for it.
  - name: update.run.nomad-kubelet.io
    clientConfig:
      service: {namespace: kube-system, name: nomad-kubelet-webhook, path: /update}
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    rules:
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods], scope: "*"}
    namespaceSelector:
      matchExpressions:
        - {key: nomad-kubelet.io/run, operator: In, values: [always, sandbox]}
        - {key: nomad-kubelet.io/site, operator: DoesNotExist}
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, nomad-kubelet-burst]}
    matchConditions:
      - {name: not-system, expression: '!request.namespace.startsWith("kube-")'}
      - {name: has-additions, expression: 'oldObject.metadata.?annotations[?"nomad-kubelet.io/added"].hasValue()'}
      - name: changes-them
        expression: >-
          object.spec.?nodeSelector != oldObject.spec.?nodeSelector ||
          object.spec.?tolerations != oldObject.spec.?tolerations ||
          object.spec.?affinity != oldObject.spec.?affinity ||
          object.spec.?runtimeClassName != oldObject.spec.?runtimeClassName ||
          object.spec.?overhead != oldObject.spec.?overhead
  # The same for the label that the RuntimeClass of a sandbox or VM adds, in any namespace. It gets only updates of our
  # own pods that the API server would refuse.
  - name: update.runtime.nomad-kubelet.io
    clientConfig:
      service: {namespace: kube-system, name: nomad-kubelet-webhook, path: /update}
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    rules:
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods], scope: "*"}
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, nomad-kubelet-burst]}
    matchConditions:
      - {name: not-system, expression: '!request.namespace.startsWith("kube-")'}
      - name: loses-the-label
        expression: >-
          oldObject.spec.?nodeSelector[?"type"].orValue("") == "virtual-kubelet" &&
          oldObject.spec.?nodeSelector[?"nomad-kubelet.io/site"].orValue("") == "" &&
          oldObject.spec.nodeSelector.exists(k, k.startsWith("runtime.nomad-kubelet.io/") &&
          !object.spec.?nodeSelector[?k].hasValue())
  # `kubectl nomad vm` asks with a dry run whether its pod would run. No real pod waits for this webhook.
  - name: vm.run.nomad-kubelet.io
    clientConfig:
      service: {namespace: kube-system, name: nomad-kubelet-webhook, path: /vm}
    admissionReviewVersions: [v1]
    sideEffects: None
    failurePolicy: Ignore
    rules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods], scope: "*"}
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, nomad-kubelet-burst]}
    objectSelector:
      matchExpressions:
        - {key: nomad-kubelet.io/vm, operator: Exists}
    matchConditions:
      - {name: not-system, expression: '!request.namespace.startsWith("kube-")'}
      - name: dry-run
        expression: request.dryRun && object.spec.?nodeSelector[?"nomad-kubelet.io/site"].orValue("") == ""
---
# A later webhook can still exempt a pod.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-always
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
    namespaceSelector:
      matchExpressions:
        - {key: nomad-kubelet.io/run, operator: In, values: [always]}
        - {key: nomad-kubelet.io/site, operator: DoesNotExist}
    objectSelector:
      matchExpressions:
        - {key: nomad-kubelet.io/run, operator: NotIn, values: [never]}
  validations:
    - expression: '!object.metadata.?annotations[?"nomad-kubelet.io/refused"].hasValue()'
      messageExpression: string(object.metadata.annotations["nomad-kubelet.io/refused"])
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-always
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-always
  validationActions: [Deny]
---
# This holds if another webhook undoes our changes, or if ours is deleted. A pod cannot lose a node selector, and
# nomad-kubelet gives a pod with this one no job without gVisor, or an accepted VM. It covers all sites, because a
# namespace can name one that is not installed.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-sandbox
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
    namespaceSelector:
      matchExpressions:
        - {key: nomad-kubelet.io/run, operator: In, values: [sandbox]}
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, nomad-kubelet-burst]}
  matchConditions:
    - {name: not-system, expression: '!request.namespace.startsWith("kube-")'}
  validations:
    - expression: '!object.metadata.?annotations[?"nomad-kubelet.io/refused"].hasValue()'
      messageExpression: string(object.metadata.annotations["nomad-kubelet.io/refused"])
      reason: Forbidden
    - message: "the namespace requires gVisor, but the pod lacks the changes of our webhook: run kubectl nomad status"
      expression: >-
        has(object.spec.runtimeClassName) &&
        object.spec.?nodeSelector[?"nomad-kubelet.io/sandbox"].orValue("") == "true" &&
        (!has(object.spec.nodeName) || object.spec.nodeName in ["nomad"])
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-sandbox
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-sandbox
  validationActions: [Deny]
---
# With a misspelled value, untrusted code would run on the regular nodes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-namespaces
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [namespaces]}
    objectSelector:
      matchExpressions:
        - {key: nomad-kubelet.io/run, operator: Exists}
  validations:
    - message: the label nomad-kubelet.io/run must be always, sandbox or never
      expression: object.metadata.labels[?"nomad-kubelet.io/run"].orValue("never") in ["always", "sandbox", "never"]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-namespaces
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-namespaces
  validationActions: [Deny]
---
# The rest of this file is for the service account.
#
# With other rules or selectors, the webhook could read and change all objects of the cluster.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-webhook
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [admissionregistration.k8s.io]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [mutatingwebhookconfigurations]
  matchConditions:
    - name: nomad-kubelet
      expression: request.userInfo.username == "system:serviceaccount:kube-system:nomad-kubelet"
  validations:
    - message: nomad-kubelet may change only the caBundle of its webhooks
      expression: >-
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences &&
        object.metadata.?finalizers == oldObject.metadata.?finalizers &&
        object.metadata.?annotations == oldObject.metadata.?annotations &&
        object.metadata.?labels == oldObject.metadata.?labels &&
        size(object.?webhooks.orValue([])) == size(oldObject.webhooks) &&
        object.webhooks.all(w, oldObject.webhooks.exists(o, w.name == o.name &&
        w.clientConfig.?url == o.clientConfig.?url && w.clientConfig.?service == o.clientConfig.?service &&
        w.?rules == o.?rules && w.namespaceSelector == o.namespaceSelector && w.objectSelector == o.objectSelector &&
        w.?matchConditions == o.?matchConditions && w.matchPolicy == o.matchPolicy &&
        w.failurePolicy == o.failurePolicy && w.reinvocationPolicy == o.reinvocationPolicy &&
        w.sideEffects == o.sideEffects && w.timeoutSeconds == o.timeoutSeconds &&
        w.admissionReviewVersions == o.admissionReviewVersions))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-webhook
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-webhook
  validationActions: [Deny]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: nomad-kubelet-webhook
  labels:
    app.kubernetes.io/name: nomad-kubelet
rules:
  # Add the certificate.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    resourceNames: [nomad-kubelet]
    verbs: [list, watch, update]
  # Read the labels of a pod's namespace, and warn about its labels that have no effect.
  - {apiGroups: [""], resources: [namespaces], verbs: [get, list, watch]}
  # Refuse the pods that one of these policies selects, here and on their node. No Nomad client enforces them.
  - {apiGroups: [cilium.io], resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies], verbs: [list]}
  - {apiGroups: [crd.projectcalico.org], resources: [networkpolicies, globalnetworkpolicies], verbs: [list]}
  - {apiGroups: [projectcalico.org], resources: [networkpolicies, globalnetworkpolicies], verbs: [list]}
  - apiGroups: [policy.networking.k8s.io]
    resources: [adminnetworkpolicies, baselineadminnetworkpolicies, clusternetworkpolicies]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: nomad-kubelet-webhook
  labels:
    app.kubernetes.io/name: nomad-kubelet
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: nomad-kubelet-webhook}
subjects: [{kind: ServiceAccount, name: nomad-kubelet, namespace: kube-system}]
