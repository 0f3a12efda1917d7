# The namespace for the records of a pod network without Consul, and who may write there. nomad-setup applies this file
# in its order, and replaces ACCOUNTS with the namespace of the Helm release.
#
# The counterpart of the policies in deploy/consul. RBAC cannot select names by their prefix.
# Only an administrator can create this object. So it comes first, and shows that the namespace is ours.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: netbridge-records}
spec:
  failurePolicy: Fail
  matchConstraints:
    namespaceSelector:
      matchLabels: {kubernetes.io/metadata.name: netbridge-records}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [CREATE, UPDATE, DELETE]}
  matchConditions:
    - name: netbridge
      expression: >-
        request.userInfo.username.matches(
        "^system:serviceaccount:[^:]+:(nomad-netbridge|netbridge-agent|netbridge-controller)$")
  variables:
    - name: account
      expression: request.userInfo.username.split(":")[3]
    - name: controller
      expression: variables.account == "netbridge-controller"
    - name: names
      expression: >-
        {"nomad-netbridge": "(blocks|hosts|nodes[.]nomad|seen[.]nomad)",
        "netbridge-agent": "(blocks|hosts|nodes[.]k8s|seen[.]k8s)",
        "netbridge-controller": "(blocks|hosts|nodes[.]nomad|nodes[.]k8s|seen|pods|vms)"}[variables.account]
    - name: meta
      expression: 'dyn(object == null ? oldObject.metadata : object.metadata)'
    - name: keys
      expression: 'variables.controller ? ["value", "flags"] : ["value"]'
    # The paths that managedFields may have. A request can put any amount of data there.
    - name: fields
      expression: >-
        {"f:data": [".", "f:value", "f:flags"], "f:metadata": ["f:labels"],
        "f:labels": [".", "f:nomad-kubelet.io/netbridge"]}
  validations:
    - expression: variables.meta.name.matches("^" + variables.names + "[.]")
      messageExpression: 'variables.account + " may write only names that start with " + variables.names'
      reason: Forbidden
    - expression: >-
        object == null || !has(object.binaryData) && has(object.data) && object.data.all(k, k in variables.keys &&
        size(bytes(object.data[k])) <= (variables.controller ? 65536 : 4096))
      message: a record has only data.value, with at most 4096 bytes, or 65536 from the controller
      reason: Forbidden
    - expression: >-
        object == null || has(variables.meta.labels) && size(variables.meta.labels) == 1 &&
        variables.meta.labels[?"nomad-kubelet.io/netbridge"].orValue("") == variables.meta.name.split(".")[0]
      message: a record has only the label nomad-kubelet.io/netbridge, with the first part of its name
      reason: Forbidden
    - expression: >-
        object == null || !has(object.immutable) && !has(variables.meta.annotations) &&
        !has(variables.meta.finalizers) && !has(variables.meta.ownerReferences) && !has(variables.meta.generateName)
      message: a record has no annotations, finalizers, ownerReferences or generateName, and is not immutable
      reason: Forbidden
    - expression: >-
        object == null || !has(variables.meta.managedFields) || size(variables.meta.managedFields) <= 8 &&
        variables.meta.managedFields.all(m, m.apiVersion == "v1" && m.fieldsV1.all(a, a in variables.fields &&
        m.fieldsV1[a].all(b, b in variables.fields[a] &&
        m.fieldsV1[a][b].all(c, b == "f:labels" && c in variables.fields[b] && size(m.fieldsV1[a][b][c]) == 0))))
      message: managedFields of a record has only the fields of the record, and at most 8 managers
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: netbridge-records}
spec: {policyName: netbridge-records, validationActions: [Deny]}
---
apiVersion: v1
kind: Namespace
metadata:
  name: netbridge-records
  labels: {app.kubernetes.io/name: netbridge}
---
# CheckQuota depends on this number.
apiVersion: v1
kind: ResourceQuota
metadata: {name: netbridge-records, namespace: netbridge-records}
spec:
  hard: {count/configmaps: 10k}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: netbridge-agent, namespace: netbridge-records}
rules:
  - {apiGroups: [""], resources: [configmaps], verbs: [get, list, watch, create, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: netbridge-agent, namespace: netbridge-records}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: netbridge-agent}
subjects:
  - {kind: ServiceAccount, name: nomad-netbridge, namespace: "ACCOUNTS"}
  - {kind: ServiceAccount, name: netbridge-agent, namespace: "ACCOUNTS"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: netbridge-controller, namespace: netbridge-records}
rules:
  - {apiGroups: [""], resources: [configmaps], verbs: [get, list, create, update, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: netbridge-controller, namespace: netbridge-records}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: netbridge-controller}
subjects:
  - {kind: ServiceAccount, name: netbridge-controller, namespace: "ACCOUNTS"}
