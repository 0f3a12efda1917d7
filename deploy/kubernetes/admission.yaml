# Limits for the permissions in rbac.yaml that RBAC cannot express.
#
# RBAC cannot limit the name of a new object.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-nodes
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [nodes]}
  matchConditions:
    - name: nomad-kubelet
      expression: request.userInfo.username == "system:serviceaccount:kube-system:nomad-kubelet"
  validations:
    - message: nomad-kubelet may create only its virtual nodes
      expression: authorizer.group("").resource("nodes").name(object.metadata.name).check("update").allowed()
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-nodes
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-nodes
  validationActions: [Deny]
---
# A PersistentVolume could give a pod any host path, or give a node any Secret.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-volumes
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE, DELETE], resources: [persistentvolumes]}
  matchConditions:
    - name: nomad-kubelet
      expression: request.userInfo.username == "system:serviceaccount:kube-system:nomad-kubelet"
  variables:
    # The root volume of a VM can be on shared storage. Such a volume has no site. It keeps an address and a MAC.
    - name: notesAddress
      expression: >-
        request.operation == "UPDATE" && object.spec == oldObject.spec &&
        !("nomad-kubelet.io/site" in object.metadata.?labels.orValue({})) &&
        object.metadata.?finalizers == oldObject.metadata.?finalizers &&
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences &&
        ("nomad-kubelet.io/vm-address" in object.metadata.?labels.orValue({}) ||
        !("nomad-kubelet.io/vm-address" in oldObject.metadata.?labels.orValue({})) &&
        object.metadata.?annotations == oldObject.metadata.?annotations) &&
        [object, oldObject].all(v, v.metadata.?labels.orValue({}).all(k,
        k in ["nomad-kubelet.io/vm-address", "nomad-kubelet.io/vm-lan", "nomad-kubelet.io/vm-lan-mac"] ||
        object.metadata.?labels[?k] == oldObject.metadata.?labels[?k]) &&
        v.metadata.?annotations.orValue({}).all(k, k.startsWith("nomad-kubelet.io/vm-address-") ||
        object.metadata.?annotations[?k] == oldObject.metadata.?annotations[?k]))
  validations:
    - message: nomad-kubelet may change only its own volumes, and they may not refer to Secrets
      expression: >-
        variables.notesAddress || [object, oldObject].all(v, v == null ||
        v.spec.?csi.?driver.orValue("") == "host-volume.nomad-kubelet.io" &&
        !has(v.spec.csi.nodePublishSecretRef) && !has(v.spec.csi.nodeStageSecretRef) &&
        !has(v.spec.csi.nodeExpandSecretRef)) ||
        request.operation == "DELETE" && oldObject.spec.?csi.?driver.orValue("") == "csi.nomad-kubelet.io" &&
        oldObject.spec.persistentVolumeReclaimPolicy == "Delete" && oldObject.status.phase == "Released"
    - message: nomad-kubelet may not change the volumes of another site
      expression: >-
        variables.notesAddress ||
        [object, oldObject].all(v, v == null || v.metadata.?labels[?"nomad-kubelet.io/site"].orValue("") == "")
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-volumes
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-volumes
  validationActions: [Deny]
---
# With spec.volumeName, a claim could take the volume of somebody else.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-claims
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [UPDATE]
        resources: [persistentvolumeclaims, persistentvolumeclaims/status]
  matchConditions:
    - name: nomad-kubelet
      expression: request.userInfo.username == "system:serviceaccount:kube-system:nomad-kubelet"
  variables:
    - {name: now, expression: "object.metadata.?annotations.orValue({})"}
    - {name: old, expression: "oldObject.metadata.?annotations.orValue({})"}
    - name: keepsMetadata
      expression: >-
        object.metadata.?labels == oldObject.metadata.?labels &&
        object.metadata.?finalizers == oldObject.metadata.?finalizers &&
        object.metadata.?ownerReferences == oldObject.metadata.?ownerReferences
    # For an import or a snapshot, nomad-kubelet selects a virtual node for a new claim, as the scheduler would.
    - name: selectsNode
      expression: >-
        !has(oldObject.spec.volumeName) && object.status == oldObject.status &&
        variables.old.all(k, k in variables.now && variables.now[k] == variables.old[k]) &&
        variables.now.all(k, k in variables.old || k == "nomad-kubelet.io/snapshot-taken" ||
        k == "volume.kubernetes.io/selected-node" && variables.now[k] in ["nomad"])
    # A claim that has taken an existing volume does not show its driver, and a policy cannot read the volume. So
    # nomad-kubelet may make these changes to each such claim: answer a request to grow, and note a move or a source.
    - name: tookVolume
      expression: >-
        has(oldObject.spec.volumeName) && (oldObject.spec.volumeName != "pvc-" + oldObject.metadata.uid ||
        !("volume.kubernetes.io/storage-provisioner" in variables.old))
    - name: grows
      expression: >-
        variables.now == variables.old && oldObject.status.phase == "Bound" && object.status.phase == "Bound" &&
        quantity(dyn(oldObject.spec).resources.requests.storage).isGreaterThan(
        quantity(dyn(oldObject.status).capacity.storage))
    - name: notesMove
      expression: >-
        object.status == oldObject.status && [variables.old, variables.now].all(annotations, annotations.all(k,
        k in ["nomad-kubelet.io/copied", "nomad-kubelet.io/source-uid"] || variables.old[?k] == variables.now[?k]))
    # The root claim of a VM can be of any driver. nomad-kubelet answers the order that a user has put there.
    - name: answersOrder
      expression: >-
        "nomad-kubelet.io/vm-order" in variables.old && object.status == oldObject.status &&
        [variables.old, variables.now].all(annotations, annotations.all(k,
        k in ["nomad-kubelet.io/vm-order", "nomad-kubelet.io/vm-stopped"] || variables.old[?k] == variables.now[?k]))
  validations:
    - message: nomad-kubelet may change only the metadata and the status of the claims of its volumes
      expression: >-
        object.spec == oldObject.spec &&
        (variables.old[?"volume.kubernetes.io/storage-provisioner"].orValue("") == "host-volume.nomad-kubelet.io" ||
        variables.keepsMetadata &&
        (variables.selectsNode || variables.answersOrder ||
        variables.tookVolume && (variables.grows || variables.notesMove)))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-claims
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-claims
  validationActions: [Deny]
---
# RBAC cannot limit requests to those of one signer.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-requests
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [certificates.k8s.io]
        apiVersions: [v1]
        operations: [UPDATE, DELETE]
        resources: [certificatesigningrequests, certificatesigningrequests/status]
  matchConditions:
    - name: nomad-kubelet
      expression: request.userInfo.username == "system:serviceaccount:kube-system:nomad-kubelet"
  validations:
    - message: nomad-kubelet may change only the requests of kubectl nomad volume
      expression: oldObject.spec.signerName == "nomad-kubelet.io/volume"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-requests
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-requests
  validationActions: [Deny]
---
# A kubelet may also create mirror pods, which can attract the traffic of Services, and may request a client
# certificate, which cannot be revoked. A virtual node needs neither.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-kubelets
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}
      - apiGroups: [certificates.k8s.io]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [certificatesigningrequests]
  matchConditions:
    - name: virtual-node
      expression: request.userInfo.username in ["system:node:nomad"]
  validations:
    - message: nomad-kubelet may not create pods or request client certificates
      # The chart replaces the signer with config.kubelet.signerName.
      expression: >-
        dyn(object.spec).?signerName.orValue("") in ["kubernetes.io/kubelet-serving"] &&
        "server auth" in dyn(object.spec).usages &&
        dyn(object.spec).usages.all(u, u in ["server auth", "digital signature", "key encipherment"])
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-kubelets
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-kubelets
  validationActions: [Deny]
