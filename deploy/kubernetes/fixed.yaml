# Refuses a change of a pod's annotation that would have no effect (docs/pods/changes.md). Package
# internal/contract/annotations has the same kinds of annotations.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-fixed
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods]}
  matchConditions:
    - name: changes-annotations
      expression: object.metadata.?annotations != oldObject.metadata.?annotations
    # Until its last gate is gone, the scheduling of a pod can change, too.
    - {name: not-gated, expression: 'size(oldObject.spec.?schedulingGates.orValue([])) == 0'}
  variables:
    # The chart adds the other RuntimeClasses that select a VM.
    - {name: vms, expression: '["nomad-vm"]'}
    # BEGIN generated from internal/contract/names by: go test ./test/docs -run Names -update
    - name: fixed
      expression: >-
        ["nomad-kubelet.io/affinities",
        "nomad-kubelet.io/constraints",
        "nomad-kubelet.io/gpu-selector",
        "nomad-kubelet.io/sandbox-network",
        "nomad-kubelet.io/separate-files",
        "nomad-kubelet.io/vm-address",
        "nomad-kubelet.io/vm-cmdline",
        "nomad-kubelet.io/vm-cpu-features",
        "nomad-kubelet.io/vm-cpu-topology",
        "nomad-kubelet.io/vm-definition",
        "nomad-kubelet.io/vm-disk-bus",
        "nomad-kubelet.io/vm-firmware",
        "nomad-kubelet.io/vm-firmware-vars",
        "nomad-kubelet.io/vm-hugepages",
        "nomad-kubelet.io/vm-initrd",
        "nomad-kubelet.io/vm-kernel",
        "nomad-kubelet.io/vm-lan",
        "nomad-kubelet.io/vm-lan-mac",
        "nomad-kubelet.io/vm-network",
        "nomad-kubelet.io/vm-network-card",
        "nomad-kubelet.io/vm-on-stop",
        "nomad-kubelet.io/vm-pci-devices",
        "nomad-kubelet.io/vm-ready",
        "nomad-kubelet.io/vm-root-volume",
        "nomad-kubelet.io/vm-screen",
        "nomad-kubelet.io/vm-tpm"]
    - name: untilStart
      expression: >-
        ["nomad-kubelet.io/image-checksum",
        "nomad-kubelet.io/vm-cds",
        "nomad-kubelet.io/vm-image-path",
        "nomad-kubelet.io/vm-network-config",
        "nomad-kubelet.io/vm-ssh-keys",
        "nomad-kubelet.io/vm-user-data",
        "nomad-kubelet.io/vm-user-data-from"]
    - name: ofVMs
      expression: >-
        ["nomad-kubelet.io/image-checksum",
        "nomad-kubelet.io/vm-address",
        "nomad-kubelet.io/vm-cds",
        "nomad-kubelet.io/vm-cmdline",
        "nomad-kubelet.io/vm-cpu-features",
        "nomad-kubelet.io/vm-cpu-topology",
        "nomad-kubelet.io/vm-definition",
        "nomad-kubelet.io/vm-disk-bus",
        "nomad-kubelet.io/vm-firmware",
        "nomad-kubelet.io/vm-firmware-vars",
        "nomad-kubelet.io/vm-hugepages",
        "nomad-kubelet.io/vm-image-path",
        "nomad-kubelet.io/vm-initrd",
        "nomad-kubelet.io/vm-kernel",
        "nomad-kubelet.io/vm-lan",
        "nomad-kubelet.io/vm-lan-mac",
        "nomad-kubelet.io/vm-network",
        "nomad-kubelet.io/vm-network-card",
        "nomad-kubelet.io/vm-network-config",
        "nomad-kubelet.io/vm-on-stop",
        "nomad-kubelet.io/vm-pci-devices",
        "nomad-kubelet.io/vm-ready",
        "nomad-kubelet.io/vm-root-volume",
        "nomad-kubelet.io/vm-screen",
        "nomad-kubelet.io/vm-ssh-keys",
        "nomad-kubelet.io/vm-tpm",
        "nomad-kubelet.io/vm-user-data",
        "nomad-kubelet.io/vm-user-data-from"]
    # END generated
    - {name: now, expression: 'dyn(object).metadata.?annotations.orValue({})'}
    - {name: old, expression: 'dyn(oldObject).metadata.?annotations.orValue({})'}
    - name: started
      expression: 'oldObject.?status.?containerStatuses.orValue([]).exists(s, s.?containerID.orValue("") != "")'
    - name: noVM
      expression: >-
        [object.spec.?runtimeClassName.orValue("")].exists(class,
          !(class in variables.vms) && class in ["", "nomad-sandbox", "nomad-vm-pod"])
    # Each VM can be shut down. One that was prepared for a suspend can also change when it is suspended.
    - name: canStopSo
      expression: >-
        [variables.old, variables.now].map(all, all[?"nomad-kubelet.io/vm-on-stop"].orValue("shutdown"))
          .all(value, value in ["suspend", "on-request"]) ||
        variables.now[?"nomad-kubelet.io/vm-on-stop"].orValue("shutdown") == "shutdown"
    # On another pod, the annotation of a VM is a slip. It can be removed, and names.yaml refuses a new one.
    - name: changed
      expression: >-
        (variables.fixed + (variables.started ? variables.untilStart : [])).filter(k,
          variables.old[?k] != variables.now[?k] && !(variables.noVM && k in variables.ofVMs) &&
          !(k == "nomad-kubelet.io/vm-on-stop" && variables.canStopSo))
  validations:
    - expression: size(variables.changed) == 0
      messageExpression: >-
        "metadata.annotations[" + variables.changed.map(k, string(k)).join(", ") +
        "] cannot change, because that has no effect on this pod: create the pod again with the annotation that you " +
        "want, or change the template of its workload"
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-fixed
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-fixed
  validationActions: [Deny]
