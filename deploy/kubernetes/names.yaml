# Finds our labels and annotations that nothing reads, and a VM's unused claims. It calls no program. Package
# internal/cluster/slips has the same rules and texts, and explains them. The expressions use only what Kubernetes 1.31
# has.
#
# A policy cannot both refuse and warn, so this file is applied twice. The second copy has another name, the action Deny,
# and "true" in the variable refuses. It refuses what is certainly ours and new. This one warns about the rest.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: nomad-kubelet-names
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [pods, podtemplates, replicationcontrollers, persistentvolumeclaims, persistentvolumes, namespaces,
          nodes, services, configmaps]
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [deployments, replicasets, statefulsets, daemonsets]
      - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [jobs, cronjobs]}
      - apiGroups: [agents.x-k8s.io, extensions.agents.x-k8s.io]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [sandboxes, sandboxtemplates]
      - {apiGroups: [storage.k8s.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [storageclasses]}
      - {apiGroups: [node.k8s.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [runtimeclasses]}
      - apiGroups: [networking.k8s.io]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [ingresses, networkpolicies]
      - apiGroups: [coordination.k8s.io]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [leases]
        resourceNames: ["nomad-kubelet-config"]
  matchConditions:
    # Kubernetes's own programs only copy names, and nobody reads their warnings.
    - name: from-a-user
      expression: >-
        !request.userInfo.username.matches("^system:(node:|kube-|serviceaccount:(kube-system):.*-controller$)")
    # Most objects end here. A field with more than 500 keys is left out, because CEL's time grows with their square.
    # The list of names without their prefix is generated, like the variables below.
    - name: may-have-our-names
      expression: >-
        ([dyn(object)] + (has(dyn(object).template) ? [dyn(object).template] : !has(dyn(object).spec) ? [] :
          has(dyn(object).spec.template) ?
            [dyn(object).spec.template] + dyn(object).spec.?volumeClaimTemplates.orValue([]) :
          has(dyn(object).spec.podTemplate) ?
            [dyn(object).spec.podTemplate] + dyn(object).spec.?volumeClaimTemplates.orValue([]) :
          has(dyn(object).spec.jobTemplate) ?
            [dyn(object).spec.jobTemplate, dyn(object).spec.jobTemplate.spec.template] : [])).exists(o,
        has(o.scheduling) || has(o.allowedTopologies) ||
        has(o.spec) && (has(o.spec.runtimeClassName) || has(o.spec.affinity) || has(o.spec.nodeAffinity) ||
          o.spec.?volumes.orValue([]).exists(v, has(v.ephemeral)) ||
          o.spec.?tolerations.orValue([]).exists(t, t.?key.orValue("").matches("(?i)nomad|kubelet")) ||
          o.spec.?topologySpreadConstraints.orValue([]).exists(c, c.topologyKey.matches("(?i)nomad|kubelet"))) ||
        [o.?metadata.?labels.orValue({}), o.?metadata.?annotations.orValue({}), o.?spec.?nodeSelector.orValue({})]
          .exists(keys, size(keys) <= 500 && keys.exists(k, k.matches("(?i)nomad|kubelet") ||
          k in ["allow-change.nomad-kubelet.io/","address-pinned","affinities","burst","constraints","consul-export","consul-import","consul-port","consul-service","consul-tag","gpu-selector","image-checksum","network-policies","node","nomad-import","nomad-port","nomad-tag","run","sandbox-network","separate-files","site","vm-address","vm-cds","vm-cmdline","vm-cpu-features","vm-cpu-topology","vm-definition","vm-disk-bus","vm-firmware","vm-firmware-vars","vm-hugepages","vm-image-path","vm-initrd","vm-kernel","vm-lan","vm-lan-mac","vm-network","vm-network-card","vm-network-config","vm-on-stop","vm-pci-devices","vm-ready","vm-root-volume","vm-screen","vm-ssh-keys","vm-tpm","vm-user-data","vm-user-data-from"])))
  variables:
    # The chart adds the other RuntimeClasses that select a VM.
    - {name: vms, expression: '["nomad-vm"]'}
    # The chart adds the keys of the labels and taints that the configuration gives to Nodes.
    - {name: configured, expression: '["type"]'}
    - {name: refuses, expression: 'false'}
    # A controller only copies the names of a workload that exists, and a restore those of a backup. Another site may
    # have newer names.
    - name: excused
      expression: >-
        request.operation == "CREATE" &&
        (dyn(object).metadata.?ownerReferences.orValue([]).exists(o, o.?controller.orValue(false)) ||
          "velero.io/restore-name" in dyn(object).metadata.?labels.orValue({})) ||
        request.userInfo.username.matches("^system:serviceaccount:[^:]+:nomad-kubelet$")
    # The path of the pod template, or "-" if the kind has none.
    - name: path
      expression: >-
        {"Pod": "", "PodTemplate": "template.", "CronJob": "spec.jobTemplate.spec.template.", "Job": "spec.template.",
        "Deployment": "spec.template.", "ReplicaSet": "spec.template.", "StatefulSet": "spec.template.",
        "DaemonSet": "spec.template.", "ReplicationController": "spec.template.", "Sandbox": "spec.podTemplate.",
        "SandboxTemplate": "spec.podTemplate."}[?request.kind.kind].orValue("-")
    # BEGIN the parts of the object
    - name: pod
      expression: >-
        variables.path == "" ? dyn(object) : variables.path == "-" ? dyn({}) :
        variables.path == "spec.template." ? dyn(object).spec.?template.orValue({}) :
        variables.path == "spec.podTemplate." ? dyn(object).?spec.?podTemplate.orValue({}) :
        variables.path == "template." ? dyn(object).template : dyn(object).spec.jobTemplate.spec.template
    - {name: spec, expression: 'dyn(variables.pod).?spec.orValue({})'}
    - {name: labels, expression: 'dyn(variables.pod).?metadata.?labels.orValue({})'}
    - {name: annotations, expression: 'dyn(variables.pod).?metadata.?annotations.orValue({})'}
    - name: claims
      expression: 'variables.path == "-" ? [] : dyn(object).?spec.?volumeClaimTemplates.orValue([])'
    # Each part with metadata is [path, kind, part].
    - name: parts
      expression: >-
        (request.kind.kind == "CronJob" ?
          [[dyn("spec.jobTemplate."), dyn("workload"), dyn(object).spec.jobTemplate]] : []) +
        (variables.path == "" ? [] :
          [[dyn(""), dyn(variables.path == "-" ? request.kind.kind : "workload"), dyn(object)]]) +
        (variables.path == "-" ? [] : [[dyn(variables.path), dyn("Pod"), dyn(variables.pod)]]) +
        dyn(variables.claims).map(c, [dyn("spec.volumeClaimTemplates[" + c.?metadata.?name.orValue("") + "]."),
          dyn("PersistentVolumeClaim"), c]) +
        dyn(variables.spec).?volumes.orValue([]).map(v, has(v.ephemeral),
          [dyn(variables.path + "spec.volumes[" + v.name + "].ephemeral.volumeClaimTemplate."),
          dyn("PersistentVolumeClaim"), v.ephemeral.volumeClaimTemplate])
    # The node affinity is [path, terms].
    - name: affinity
      expression: >-
        request.kind.kind == "PersistentVolume" ?
          [dyn("spec.nodeAffinity"), dyn(object).spec.?nodeAffinity.?required.?nodeSelectorTerms.orValue([])] :
        [dyn(variables.path + "spec.affinity.nodeAffinity"),
          dyn(dyn(variables.spec).?affinity.?nodeAffinity.?requiredDuringSchedulingIgnoredDuringExecution
            .?nodeSelectorTerms.orValue([]) +
          dyn(variables.spec).?affinity.?nodeAffinity.?preferredDuringSchedulingIgnoredDuringExecution.orValue([])
            .map(p, p.preference))]
    # Each part with a nodeSelector and tolerations is [path, part].
    - name: selecting
      expression: >-
        request.kind.kind == "RuntimeClass" ? [[dyn("scheduling."), dyn(object).?scheduling.orValue({})]] :
        variables.path == "-" ? [] : [[dyn(variables.path + "spec."), dyn(variables.spec)]]
    # Each field with the labels of a Node is [path, keys].
    - name: selectors
      expression: >-
        variables.selecting.map(p, [dyn(p[0] + "nodeSelector"), p[1].?nodeSelector.orValue({})]) +
        (variables.path == "-" ? [] : [[dyn(variables.path + "spec.topologySpreadConstraints"),
          dyn(dyn(variables.spec).?topologySpreadConstraints.orValue([]).map(c, c.topologyKey))]]) +
        variables.affinity[1].map(t,
          [variables.affinity[0], dyn(t.?matchExpressions.orValue([]).map(e, e.key))]) +
        ["podAffinity", "podAntiAffinity"].map(name, name in dyn(variables.spec).?affinity.orValue({}),
          [dyn(variables.path + "spec.affinity." + name), dyn([dyn(variables.spec).affinity[name]].map(a,
            a.?requiredDuringSchedulingIgnoredDuringExecution.orValue([]).map(t, t.topologyKey) +
            a.?preferredDuringSchedulingIgnoredDuringExecution.orValue([]).map(p, p.podAffinityTerm.topologyKey))[0])]) +
        dyn(object).?allowedTopologies.orValue([]).map(t,
          [dyn("allowedTopologies"), dyn(t.?matchLabelExpressions.orValue([]).map(e, e.key))])
    # Each field with keys is [path, kind, field, keys]. The keys of labels and annotations are a map.
    - name: spots
      expression: >-
        variables.parts.map(p,
          [dyn(p[0] + "metadata.labels"), p[1], dyn("labels"), p[2].?metadata.?labels.orValue({})]) +
        variables.parts.map(p,
          [dyn(p[0] + "metadata.annotations"), p[1], dyn("annotations"), p[2].?metadata.?annotations.orValue({})]) +
        variables.selectors.map(s, [s[0], dyn("Pod"), dyn("nodeSelector"), s[1]]) +
        variables.selecting.map(p, [dyn(p[0] + "tolerations"), dyn("Pod"), dyn("tolerations"),
          dyn(p[1].?tolerations.orValue([]).map(t, t.?key.orValue("")))])
    - {name: class, expression: 'dyn(variables.spec).?runtimeClassName.orValue("")'}
    # Each claim that a VM does not use is [path, name].
    - name: unused
      expression: >-
        variables.class == "" || !(variables.class in variables.vms) ? [] :
        (dyn(variables.claims).map(c, ["spec.volumeClaimTemplates", string(c.?metadata.?name.orValue(""))]) +
        dyn(variables.spec).?volumes.orValue([]).map(v, has(v.persistentVolumeClaim) || has(v.ephemeral),
          [variables.path + "spec.volumes", string(v.name)]))
        .filter(v, v[1] != dyn(variables.annotations)[?"nomad-kubelet.io/vm-root-volume"].orValue("") &&
          !(dyn(variables.spec).?initContainers.orValue([]) + dyn(variables.spec).containers)
            .exists(c, c.?volumeMounts.orValue([]).exists(m, m.name == v[1])))
    # END the parts of the object
    # BEGIN generated from those parts and from internal/contract/names by: go test ./test/docs -run Names -update
    - name: oldPod
      expression: >-
        variables.path == "" ? dyn(oldObject) : variables.path == "-" ? dyn({}) :
        variables.path == "spec.template." ? dyn(oldObject).spec.?template.orValue({}) :
        variables.path == "spec.podTemplate." ? dyn(oldObject).?spec.?podTemplate.orValue({}) :
        variables.path == "template." ? dyn(oldObject).template : dyn(oldObject).spec.jobTemplate.spec.template
    - {name: oldSpec, expression: 'dyn(variables.oldPod).?spec.orValue({})'}
    - {name: oldLabels, expression: 'dyn(variables.oldPod).?metadata.?labels.orValue({})'}
    - {name: oldAnnotations, expression: 'dyn(variables.oldPod).?metadata.?annotations.orValue({})'}
    - name: oldClaims
      expression: 'variables.path == "-" ? [] : dyn(oldObject).?spec.?volumeClaimTemplates.orValue([])'
    - name: oldParts
      expression: >-
        (request.kind.kind == "CronJob" ?
          [[dyn("spec.jobTemplate."), dyn("workload"), dyn(oldObject).spec.jobTemplate]] : []) +
        (variables.path == "" ? [] :
          [[dyn(""), dyn(variables.path == "-" ? request.kind.kind : "workload"), dyn(oldObject)]]) +
        (variables.path == "-" ? [] : [[dyn(variables.path), dyn("Pod"), dyn(variables.oldPod)]]) +
        dyn(variables.oldClaims).map(c, [dyn("spec.volumeClaimTemplates[" + c.?metadata.?name.orValue("") + "]."),
          dyn("PersistentVolumeClaim"), c]) +
        dyn(variables.oldSpec).?volumes.orValue([]).map(v, has(v.ephemeral),
          [dyn(variables.path + "spec.volumes[" + v.name + "].ephemeral.volumeClaimTemplate."),
          dyn("PersistentVolumeClaim"), v.ephemeral.volumeClaimTemplate])
    - name: oldAffinity
      expression: >-
        request.kind.kind == "PersistentVolume" ?
          [dyn("spec.nodeAffinity"), dyn(oldObject).spec.?nodeAffinity.?required.?nodeSelectorTerms.orValue([])] :
        [dyn(variables.path + "spec.affinity.nodeAffinity"),
          dyn(dyn(variables.oldSpec).?affinity.?nodeAffinity.?requiredDuringSchedulingIgnoredDuringExecution
            .?nodeSelectorTerms.orValue([]) +
          dyn(variables.oldSpec).?affinity.?nodeAffinity.?preferredDuringSchedulingIgnoredDuringExecution.orValue([])
            .map(p, p.preference))]
    - name: oldSelecting
      expression: >-
        request.kind.kind == "RuntimeClass" ? [[dyn("scheduling."), dyn(oldObject).?scheduling.orValue({})]] :
        variables.path == "-" ? [] : [[dyn(variables.path + "spec."), dyn(variables.oldSpec)]]
    - name: oldSelectors
      expression: >-
        variables.oldSelecting.map(p, [dyn(p[0] + "nodeSelector"), p[1].?nodeSelector.orValue({})]) +
        (variables.path == "-" ? [] : [[dyn(variables.path + "spec.topologySpreadConstraints"),
          dyn(dyn(variables.oldSpec).?topologySpreadConstraints.orValue([]).map(c, c.topologyKey))]]) +
        variables.oldAffinity[1].map(t,
          [variables.oldAffinity[0], dyn(t.?matchExpressions.orValue([]).map(e, e.key))]) +
        ["podAffinity", "podAntiAffinity"].map(name, name in dyn(variables.oldSpec).?affinity.orValue({}),
          [dyn(variables.path + "spec.affinity." + name), dyn([dyn(variables.oldSpec).affinity[name]].map(a,
            a.?requiredDuringSchedulingIgnoredDuringExecution.orValue([]).map(t, t.topologyKey) +
            a.?preferredDuringSchedulingIgnoredDuringExecution.orValue([]).map(p, p.podAffinityTerm.topologyKey))[0])]) +
        dyn(oldObject).?allowedTopologies.orValue([]).map(t,
          [dyn("allowedTopologies"), dyn(t.?matchLabelExpressions.orValue([]).map(e, e.key))])
    - name: oldSpots
      expression: >-
        variables.oldParts.map(p,
          [dyn(p[0] + "metadata.labels"), p[1], dyn("labels"), p[2].?metadata.?labels.orValue({})]) +
        variables.oldParts.map(p,
          [dyn(p[0] + "metadata.annotations"), p[1], dyn("annotations"), p[2].?metadata.?annotations.orValue({})]) +
        variables.oldSelectors.map(s, [s[0], dyn("Pod"), dyn("nodeSelector"), s[1]]) +
        variables.oldSelecting.map(p, [dyn(p[0] + "tolerations"), dyn("Pod"), dyn("tolerations"),
          dyn(p[1].?tolerations.orValue([]).map(t, t.?key.orValue("")))])
    - {name: oldClass, expression: 'dyn(variables.oldSpec).?runtimeClassName.orValue("")'}
    - name: oldUnused
      expression: >-
        variables.oldClass == "" || !(variables.oldClass in variables.vms) ? [] :
        (dyn(variables.oldClaims).map(c, ["spec.volumeClaimTemplates", string(c.?metadata.?name.orValue(""))]) +
        dyn(variables.oldSpec).?volumes.orValue([]).map(v, has(v.persistentVolumeClaim) || has(v.ephemeral),
          [variables.path + "spec.volumes", string(v.name)]))
        .filter(v, v[1] != dyn(variables.oldAnnotations)[?"nomad-kubelet.io/vm-root-volume"].orValue("") &&
          !(dyn(variables.oldSpec).?initContainers.orValue([]) + dyn(variables.oldSpec).containers)
            .exists(c, c.?volumeMounts.orValue([]).exists(m, m.name == v[1])))
    - name: names
      expression: >-
        {"allow-change.nomad-kubelet.io/": {"advised":["Lease's annotations"],"bare":["Lease's annotations"],"key":["allow-change.nomad-kubelet.io/ID"],"right":["Lease's annotations"]},
        "host-volume.nomad-kubelet.io/": {"advised":["Pod's nodeSelector"],"bare":[],"key":["host-volume.nomad-kubelet.io/NAME"],"right":["Node's labels","Pod's nodeSelector"]},
        "meta.nomad-kubelet.io/": {"advised":["Pod's nodeSelector"],"bare":[],"key":["meta.nomad-kubelet.io/KEY"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/Booted": {"advised":[],"bare":[],"key":["nomad-kubelet.io/Booted"],"right":["Pod's conditions"]},
        "nomad-kubelet.io/ClientsReady": {"advised":[],"bare":[],"key":["nomad-kubelet.io/ClientsReady"],"right":["Node's conditions"]},
        "nomad-kubelet.io/Eligible": {"advised":[],"bare":[],"key":["nomad-kubelet.io/Eligible"],"right":["Node's conditions"]},
        "nomad-kubelet.io/NomadReachable": {"advised":[],"bare":[],"key":["nomad-kubelet.io/NomadReachable"],"right":["Node's conditions"]},
        "nomad-kubelet.io/Placed": {"advised":[],"bare":[],"key":["nomad-kubelet.io/Placed"],"right":["Pod's conditions"]},
        "nomad-kubelet.io/Withdrawn": {"advised":[],"bare":[],"key":["nomad-kubelet.io/Withdrawn"],"right":["Pod's conditions"]},
        "nomad-kubelet.io/added": {"advised":[],"bare":[],"key":["nomad-kubelet.io/added"],"right":["Pod's annotations","workload's annotations"]},
        "nomad-kubelet.io/address-pinned": {"advised":["Node's labels"],"bare":["Node's labels with the value true"],"key":["nomad-kubelet.io/address-pinned"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/affinities": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/affinities"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/allocation": {"advised":[],"bare":[],"key":["nomad-kubelet.io/allocation"],"right":["Pod's annotations","workload's annotations"]},
        "nomad-kubelet.io/applied-config": {"advised":[],"bare":[],"key":["nomad-kubelet.io/applied-config"],"right":["Lease's annotations"]},
        "nomad-kubelet.io/applied-taints": {"advised":[],"bare":[],"key":["nomad-kubelet.io/applied-taints"],"right":["Node's annotations"]},
        "nomad-kubelet.io/burst": {"advised":["Pod's labels"],"bare":["Pod's labels with the value never"],"key":["nomad-kubelet.io/burst"],"right":["Pod's labels","Service's labels","PersistentVolumeClaim's labels"]},
        "nomad-kubelet.io/client": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/client"],"right":["Node's labels","Pod's nodeSelector","Pod's annotations","workload's annotations","PersistentVolume's attributes"]},
        "nomad-kubelet.io/client-id": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/client-id"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/constraints": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/constraints"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/consul-export": {"advised":["Service's annotations","Namespace's annotations"],"bare":["Service's annotations","Namespace's annotations"],"key":["nomad-kubelet.io/consul-export"],"right":["Service's annotations","Namespace's annotations"]},
        "nomad-kubelet.io/consul-import": {"advised":["Service's annotations","Namespace's annotations"],"bare":["Service's annotations","Namespace's annotations"],"key":["nomad-kubelet.io/consul-import"],"right":["Service's annotations","Namespace's annotations"]},
        "nomad-kubelet.io/consul-import-made": {"advised":[],"bare":[],"key":["nomad-kubelet.io/consul-import-made"],"right":["Service's labels"]},
        "nomad-kubelet.io/consul-port": {"advised":["Service's annotations"],"bare":["Service's annotations"],"key":["nomad-kubelet.io/consul-port"],"right":["Service's annotations"]},
        "nomad-kubelet.io/consul-service": {"advised":["Service's annotations"],"bare":["Service's annotations"],"key":["nomad-kubelet.io/consul-service"],"right":["Service's annotations"]},
        "nomad-kubelet.io/consul-tag": {"advised":["Service's annotations"],"bare":["Service's annotations"],"key":["nomad-kubelet.io/consul-tag"],"right":["Service's annotations"]},
        "nomad-kubelet.io/copied": {"advised":[],"bare":[],"key":["nomad-kubelet.io/copied"],"right":["PersistentVolumeClaim's annotations"]},
        "nomad-kubelet.io/dev-dir": {"advised":[],"bare":[],"key":["nomad-kubelet.io/dev-dir"],"right":["Docker container's labels"]},
        "nomad-kubelet.io/dev-flags": {"advised":[],"bare":[],"key":["nomad-kubelet.io/dev-flags"],"right":["Docker container's labels"]},
        "nomad-kubelet.io/dev-image": {"advised":[],"bare":[],"key":["nomad-kubelet.io/dev-image"],"right":["Docker image's labels"]},
        "nomad-kubelet.io/disk-image": {"advised":[],"bare":[],"key":["nomad-kubelet.io/disk-image"],"right":["Docker container's labels"]},
        "nomad-kubelet.io/empty": {"advised":["Pod's tolerations"],"bare":[],"key":["nomad-kubelet.io/empty"],"right":["Node's taints","Pod's tolerations"]},
        "nomad-kubelet.io/enforce-size": {"advised":[],"bare":[],"key":["nomad-kubelet.io/enforce-size"],"right":["PersistentVolume's attributes"]},
        "nomad-kubelet.io/gpu-kinds": {"advised":[],"bare":[],"key":["nomad-kubelet.io/gpu-kinds"],"right":["Node's annotations"]},
        "nomad-kubelet.io/gpu-selector": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/gpu-selector"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/image-checksum": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/image-checksum"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/imported-allocation": {"advised":[],"bare":[],"key":["nomad-kubelet.io/imported-allocation"],"right":["EndpointSlice's annotations"]},
        "nomad-kubelet.io/ineligible": {"advised":["Pod's tolerations"],"bare":[],"key":["nomad-kubelet.io/ineligible"],"right":["Node's taints","Pod's tolerations"]},
        "nomad-kubelet.io/installation": {"advised":[],"bare":[],"key":["nomad-kubelet.io/installation"],"right":["Pod's labels","Service's labels"]},
        "nomad-kubelet.io/job": {"advised":[],"bare":[],"key":["nomad-kubelet.io/job"],"right":["Pod's annotations","workload's annotations"]},
        "nomad-kubelet.io/kvm": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/kvm"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/lan-address": {"advised":[],"bare":[],"key":["nomad-kubelet.io/lan-address"],"right":["Pod's annotations","workload's annotations"]},
        "nomad-kubelet.io/move": {"advised":[],"bare":[],"key":["nomad-kubelet.io/move"],"right":["PersistentVolume's annotations","PersistentVolume's labels"]},
        "nomad-kubelet.io/move-unreported": {"advised":[],"bare":[],"key":["nomad-kubelet.io/move-unreported"],"right":["PersistentVolume's annotations"]},
        "nomad-kubelet.io/moving": {"advised":[],"bare":[],"key":["nomad-kubelet.io/moving"],"right":["PersistentVolume's annotations"]},
        "nomad-kubelet.io/netbridge": {"advised":[],"bare":[],"key":["nomad-kubelet.io/netbridge"],"right":["ConfigMap's labels"]},
        "nomad-kubelet.io/network": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/network"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/network-policies": {"advised":["Namespace's labels"],"bare":["Namespace's labels with the value ignore"],"key":["nomad-kubelet.io/network-policies"],"right":["Namespace's labels"]},
        "nomad-kubelet.io/node": {"advised":["Namespace's labels"],"bare":["Namespace's labels with the value <beside run>"],"key":["nomad-kubelet.io/node"],"right":["Namespace's labels"]},
        "nomad-kubelet.io/node-class": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/node-class"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/node-pool": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/node-pool"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/nomad-import": {"advised":["Service's annotations"],"bare":["Service's annotations"],"key":["nomad-kubelet.io/nomad-import"],"right":["Service's annotations"]},
        "nomad-kubelet.io/nomad-port": {"advised":["Service's annotations"],"bare":["Service's annotations"],"key":["nomad-kubelet.io/nomad-port"],"right":["Service's annotations"]},
        "nomad-kubelet.io/nomad-tag": {"advised":["Service's annotations"],"bare":["Service's annotations"],"key":["nomad-kubelet.io/nomad-tag"],"right":["Service's annotations"]},
        "nomad-kubelet.io/policies-refuse": {"advised":[],"bare":[],"key":["nomad-kubelet.io/policies-refuse"],"right":["MutatingWebhookConfiguration's annotations"]},
        "nomad-kubelet.io/provided-by": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/provided-by"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/provider": {"advised":["Pod's tolerations"],"bare":[],"key":["nomad-kubelet.io/provider"],"right":["Node's taints","Pod's tolerations","Node's annotations"]},
        "nomad-kubelet.io/refused": {"advised":["Pod's tolerations"],"bare":[],"key":["nomad-kubelet.io/refused"],"right":["Node's taints","Pod's tolerations","Pod's annotations","workload's annotations","Pod's nodeSelector"]},
        "nomad-kubelet.io/region": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/region"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/replacement": {"advised":[],"bare":[],"key":["nomad-kubelet.io/replacement"],"right":["PersistentVolume's annotations"]},
        "nomad-kubelet.io/restore": {"advised":[],"bare":[],"key":["nomad-kubelet.io/restore"],"right":["PersistentVolumeClaim's annotations"]},
        "nomad-kubelet.io/restore-status": {"advised":[],"bare":[],"key":["nomad-kubelet.io/restore-status"],"right":["PersistentVolumeClaim's annotations"]},
        "nomad-kubelet.io/retired": {"advised":["Pod's tolerations"],"bare":[],"key":["nomad-kubelet.io/retired"],"right":["Node's taints","Pod's tolerations"]},
        "nomad-kubelet.io/run": {"advised":["Namespace's labels","Pod's labels with the value never","PersistentVolumeClaim's labels with the value never"],"bare":["Namespace's labels with the value always","Namespace's labels with the value sandbox","Namespace's labels with the value never","Pod's labels with the value never","PersistentVolumeClaim's labels with the value never"],"key":["nomad-kubelet.io/run"],"right":["Namespace's labels","Pod's labels with the value never","Service's labels with the value never","PersistentVolumeClaim's labels with the value never"]},
        "nomad-kubelet.io/sandbox": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/sandbox"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/sandbox-network": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/sandbox-network"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/separate-files": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/separate-files"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/site": {"advised":["Namespace's labels","Pod's nodeSelector"],"bare":["Namespace's labels with the value <beside run>"],"key":["nomad-kubelet.io/site"],"right":["Namespace's labels","Node's labels","Pod's nodeSelector","PersistentVolume's labels"]},
        "nomad-kubelet.io/snapshot": {"advised":[],"bare":[],"key":["nomad-kubelet.io/snapshot"],"right":["PersistentVolumeClaim's labels"]},
        "nomad-kubelet.io/snapshot-of": {"advised":[],"bare":[],"key":["nomad-kubelet.io/snapshot-of"],"right":["PersistentVolumeClaim's annotations"]},
        "nomad-kubelet.io/snapshot-taken": {"advised":[],"bare":[],"key":["nomad-kubelet.io/snapshot-taken"],"right":["PersistentVolumeClaim's annotations"]},
        "nomad-kubelet.io/source-uid": {"advised":[],"bare":[],"key":["nomad-kubelet.io/source-uid"],"right":["PersistentVolumeClaim's annotations"]},
        "nomad-kubelet.io/ui": {"advised":[],"bare":[],"key":["nomad-kubelet.io/ui"],"right":["Pod's annotations","workload's annotations"]},
        "nomad-kubelet.io/uninstalled": {"advised":[],"bare":[],"key":["nomad-kubelet.io/uninstalled"],"right":["Pod's nodeSelector"]},
        "nomad-kubelet.io/unready": {"advised":["Pod's tolerations"],"bare":[],"key":["nomad-kubelet.io/unready"],"right":["Node's taints","Pod's tolerations"]},
        "nomad-kubelet.io/virtual-node": {"advised":["Pod's nodeSelector"],"bare":[],"key":["nomad-kubelet.io/virtual-node"],"right":["Node's labels","Pod's nodeSelector"]},
        "nomad-kubelet.io/vm": {"advised":[],"bare":[],"key":["nomad-kubelet.io/vm"],"right":["Pod's labels","Service's labels","PersistentVolumeClaim's labels"]},
        "nomad-kubelet.io/vm-address": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-address"],"right":["Pod's annotations","PersistentVolume's labels"]},
        "nomad-kubelet.io/vm-address-assigned": {"advised":[],"bare":[],"key":["nomad-kubelet.io/vm-address-assigned"],"right":["PersistentVolume's annotations"]},
        "nomad-kubelet.io/vm-address-refused": {"advised":[],"bare":[],"key":["nomad-kubelet.io/vm-address-refused"],"right":["PersistentVolume's annotations"]},
        "nomad-kubelet.io/vm-address-used-by": {"advised":[],"bare":[],"key":["nomad-kubelet.io/vm-address-used-by"],"right":["PersistentVolume's annotations"]},
        "nomad-kubelet.io/vm-cds": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-cds"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-cmdline": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-cmdline"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-cpu": {"advised":[],"bare":[],"key":["nomad-kubelet.io/vm-cpu"],"right":["PersistentVolume's attributes"]},
        "nomad-kubelet.io/vm-cpu-features": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-cpu-features"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-cpu-topology": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-cpu-topology"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-definition": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-definition"],"right":["Pod's annotations","PersistentVolume's attributes"]},
        "nomad-kubelet.io/vm-disk-bus": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-disk-bus"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-firmware": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-firmware"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-firmware-vars": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-firmware-vars"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-hugepages": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-hugepages"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-image-path": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-image-path"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-initrd": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-initrd"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-kernel": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-kernel"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-lan": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-lan"],"right":["Pod's annotations","PersistentVolume's labels"]},
        "nomad-kubelet.io/vm-lan-mac": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-lan-mac"],"right":["Pod's annotations","PersistentVolume's labels"]},
        "nomad-kubelet.io/vm-network": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-network"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-network-card": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-network-card"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-network-config": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-network-config"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-on-stop": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-on-stop"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-order": {"advised":[],"bare":[],"key":["nomad-kubelet.io/vm-order"],"right":["PersistentVolumeClaim's annotations"]},
        "nomad-kubelet.io/vm-pci-devices": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-pci-devices"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-ready": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-ready"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-root-volume": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-root-volume"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-screen": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-screen"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-ssh-keys": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-ssh-keys"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-stopped": {"advised":[],"bare":[],"key":["nomad-kubelet.io/vm-stopped"],"right":["PersistentVolumeClaim's annotations"]},
        "nomad-kubelet.io/vm-tpm": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-tpm"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-user-data": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-user-data"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/vm-user-data-from": {"advised":["Pod's annotations"],"bare":["Pod's annotations"],"key":["nomad-kubelet.io/vm-user-data-from"],"right":["Pod's annotations"]},
        "nomad-kubelet.io/volume": {"advised":[],"bare":[],"key":["nomad-kubelet.io/volume"],"right":["CertificateSigningRequest's signerName"]},
        "nomad-kubelet.io/workload": {"advised":[],"bare":[],"key":["nomad-kubelet.io/workload"],"right":["Pod's labels","Service's labels"]},
        "runtime.nomad-kubelet.io/": {"advised":["Pod's nodeSelector"],"bare":[],"key":["runtime.nomad-kubelet.io/CLASS"],"right":["Node's labels","Pod's nodeSelector"]}}
    - name: letters
      expression: >-
        {"allow-change.nomad-kubelet.io/": "^allowchange$",
        "host-volume.nomad-kubelet.io/": "^hostvolume$",
        "meta.nomad-kubelet.io/": "^meta$",
        "nomad-kubelet.io/address-pinned": "^addresspinned$",
        "nomad-kubelet.io/affinities": "^affinities$",
        "nomad-kubelet.io/burst": "^burst$",
        "nomad-kubelet.io/client": "^client$",
        "nomad-kubelet.io/client-id": "^clientid$",
        "nomad-kubelet.io/constraints": "^constraints$",
        "nomad-kubelet.io/consul-export": "^consulexport$",
        "nomad-kubelet.io/consul-import": "^consulimport$",
        "nomad-kubelet.io/consul-port": "^consulport$",
        "nomad-kubelet.io/consul-service": "^consulservice$",
        "nomad-kubelet.io/consul-tag": "^consultag$",
        "nomad-kubelet.io/empty": "^empty$",
        "nomad-kubelet.io/gpu-selector": "^gpuselector$",
        "nomad-kubelet.io/image-checksum": "^imagechecksum$",
        "nomad-kubelet.io/ineligible": "^ineligible$",
        "nomad-kubelet.io/kvm": "^kvm$",
        "nomad-kubelet.io/network": "^network$",
        "nomad-kubelet.io/network-policies": "^networkpolicies$",
        "nomad-kubelet.io/node": "^node$",
        "nomad-kubelet.io/node-class": "^nodeclass$",
        "nomad-kubelet.io/node-pool": "^nodepool$",
        "nomad-kubelet.io/nomad-import": "^nomadimport$",
        "nomad-kubelet.io/nomad-port": "^nomadport$",
        "nomad-kubelet.io/nomad-tag": "^nomadtag$",
        "nomad-kubelet.io/provided-by": "^providedby$",
        "nomad-kubelet.io/provider": "^provider$",
        "nomad-kubelet.io/refused": "^refused$",
        "nomad-kubelet.io/region": "^region$",
        "nomad-kubelet.io/retired": "^retired$",
        "nomad-kubelet.io/run": "^run$",
        "nomad-kubelet.io/sandbox": "^sandbox$",
        "nomad-kubelet.io/sandbox-network": "^sandboxnetwork$",
        "nomad-kubelet.io/separate-files": "^separatefiles$",
        "nomad-kubelet.io/site": "^site$",
        "nomad-kubelet.io/unready": "^unready$",
        "nomad-kubelet.io/virtual-node": "^virtualnode$",
        "nomad-kubelet.io/vm-address": "^vmaddress$",
        "nomad-kubelet.io/vm-cds": "^vmcds$",
        "nomad-kubelet.io/vm-cmdline": "^vmcmdline$",
        "nomad-kubelet.io/vm-cpu-features": "^vmcpufeatures$",
        "nomad-kubelet.io/vm-cpu-topology": "^vmcputopology$",
        "nomad-kubelet.io/vm-definition": "^vmdefinition$",
        "nomad-kubelet.io/vm-disk-bus": "^vmdiskbus$",
        "nomad-kubelet.io/vm-firmware": "^vmfirmware$",
        "nomad-kubelet.io/vm-firmware-vars": "^vmfirmwarevars$",
        "nomad-kubelet.io/vm-hugepages": "^vmhugepages$",
        "nomad-kubelet.io/vm-image-path": "^vmimagepath$",
        "nomad-kubelet.io/vm-initrd": "^vminitrd$",
        "nomad-kubelet.io/vm-kernel": "^vmkernel$",
        "nomad-kubelet.io/vm-lan": "^vmlan$",
        "nomad-kubelet.io/vm-lan-mac": "^vmlanmac$",
        "nomad-kubelet.io/vm-network": "^vmnetwork$",
        "nomad-kubelet.io/vm-network-card": "^vmnetworkcard$",
        "nomad-kubelet.io/vm-network-config": "^vmnetworkconfig$",
        "nomad-kubelet.io/vm-on-stop": "^vmonstop$",
        "nomad-kubelet.io/vm-pci-devices": "^vmpcidevices$",
        "nomad-kubelet.io/vm-ready": "^vmready$",
        "nomad-kubelet.io/vm-root-volume": "^vmrootvolume$",
        "nomad-kubelet.io/vm-screen": "^vmscreen$",
        "nomad-kubelet.io/vm-ssh-keys": "^vmsshkeys$",
        "nomad-kubelet.io/vm-tpm": "^vmtpm$",
        "nomad-kubelet.io/vm-user-data": "^vmuserdata$",
        "nomad-kubelet.io/vm-user-data-from": "^vmuserdatafrom$",
        "runtime.nomad-kubelet.io/": "^runtime$"}
    - name: longer
      expression: >-
        {"nomad-kubelet.io/network in Namespace's annotations": ["nomad-kubelet.io/network-policies"],
        "nomad-kubelet.io/network in Namespace's labels": ["nomad-kubelet.io/network-policies"],
        "nomad-kubelet.io/network in Pod's annotations": ["nomad-kubelet.io/sandbox-network","nomad-kubelet.io/vm-network"],
        "nomad-kubelet.io/network in Pod's labels": ["nomad-kubelet.io/sandbox-network","nomad-kubelet.io/vm-network"],
        "nomad-kubelet.io/network in workload's annotations": ["nomad-kubelet.io/sandbox-network","nomad-kubelet.io/vm-network"],
        "nomad-kubelet.io/network in workload's labels": ["nomad-kubelet.io/sandbox-network","nomad-kubelet.io/vm-network"],
        "nomad-kubelet.io/node in Pod's nodeSelector": ["nomad-kubelet.io/node-class","nomad-kubelet.io/node-pool","nomad-kubelet.io/virtual-node"],
        "nomad-kubelet.io/sandbox in Pod's annotations": ["nomad-kubelet.io/sandbox-network"],
        "nomad-kubelet.io/sandbox in Pod's labels": ["nomad-kubelet.io/sandbox-network"],
        "nomad-kubelet.io/sandbox in workload's annotations": ["nomad-kubelet.io/sandbox-network"],
        "nomad-kubelet.io/sandbox in workload's labels": ["nomad-kubelet.io/sandbox-network"],
        "nomad-kubelet.io/vm in Pod's annotations": ["nomad-kubelet.io/vm-address","nomad-kubelet.io/vm-cds","nomad-kubelet.io/vm-cmdline","nomad-kubelet.io/vm-cpu-features","nomad-kubelet.io/vm-cpu-topology","nomad-kubelet.io/vm-definition","nomad-kubelet.io/vm-disk-bus","nomad-kubelet.io/vm-firmware","nomad-kubelet.io/vm-firmware-vars","nomad-kubelet.io/vm-hugepages","nomad-kubelet.io/vm-image-path","nomad-kubelet.io/vm-initrd","nomad-kubelet.io/vm-kernel","nomad-kubelet.io/vm-lan","nomad-kubelet.io/vm-lan-mac","nomad-kubelet.io/vm-network","nomad-kubelet.io/vm-network-card","nomad-kubelet.io/vm-network-config","nomad-kubelet.io/vm-on-stop","nomad-kubelet.io/vm-pci-devices","nomad-kubelet.io/vm-ready","nomad-kubelet.io/vm-root-volume","nomad-kubelet.io/vm-screen","nomad-kubelet.io/vm-ssh-keys","nomad-kubelet.io/vm-tpm","nomad-kubelet.io/vm-user-data","nomad-kubelet.io/vm-user-data-from"],
        "nomad-kubelet.io/vm in workload's annotations": ["nomad-kubelet.io/vm-address","nomad-kubelet.io/vm-cds","nomad-kubelet.io/vm-cmdline","nomad-kubelet.io/vm-cpu-features","nomad-kubelet.io/vm-cpu-topology","nomad-kubelet.io/vm-definition","nomad-kubelet.io/vm-disk-bus","nomad-kubelet.io/vm-firmware","nomad-kubelet.io/vm-firmware-vars","nomad-kubelet.io/vm-hugepages","nomad-kubelet.io/vm-image-path","nomad-kubelet.io/vm-initrd","nomad-kubelet.io/vm-kernel","nomad-kubelet.io/vm-lan","nomad-kubelet.io/vm-lan-mac","nomad-kubelet.io/vm-network","nomad-kubelet.io/vm-network-card","nomad-kubelet.io/vm-network-config","nomad-kubelet.io/vm-on-stop","nomad-kubelet.io/vm-pci-devices","nomad-kubelet.io/vm-ready","nomad-kubelet.io/vm-root-volume","nomad-kubelet.io/vm-screen","nomad-kubelet.io/vm-ssh-keys","nomad-kubelet.io/vm-tpm","nomad-kubelet.io/vm-user-data","nomad-kubelet.io/vm-user-data-from"],
        "nomad-kubelet.io/vm in workload's labels": ["nomad-kubelet.io/vm-address","nomad-kubelet.io/vm-cds","nomad-kubelet.io/vm-cmdline","nomad-kubelet.io/vm-cpu-features","nomad-kubelet.io/vm-cpu-topology","nomad-kubelet.io/vm-definition","nomad-kubelet.io/vm-disk-bus","nomad-kubelet.io/vm-firmware","nomad-kubelet.io/vm-firmware-vars","nomad-kubelet.io/vm-hugepages","nomad-kubelet.io/vm-image-path","nomad-kubelet.io/vm-initrd","nomad-kubelet.io/vm-kernel","nomad-kubelet.io/vm-lan","nomad-kubelet.io/vm-lan-mac","nomad-kubelet.io/vm-network","nomad-kubelet.io/vm-network-card","nomad-kubelet.io/vm-network-config","nomad-kubelet.io/vm-on-stop","nomad-kubelet.io/vm-pci-devices","nomad-kubelet.io/vm-ready","nomad-kubelet.io/vm-root-volume","nomad-kubelet.io/vm-screen","nomad-kubelet.io/vm-ssh-keys","nomad-kubelet.io/vm-tpm","nomad-kubelet.io/vm-user-data","nomad-kubelet.io/vm-user-data-from"],
        "nomad-kubelet.io/vm-cpu in Pod's annotations": ["nomad-kubelet.io/vm-cpu-features","nomad-kubelet.io/vm-cpu-topology"],
        "nomad-kubelet.io/vm-cpu in Pod's labels": ["nomad-kubelet.io/vm-cpu-features","nomad-kubelet.io/vm-cpu-topology"],
        "nomad-kubelet.io/vm-cpu in workload's annotations": ["nomad-kubelet.io/vm-cpu-features","nomad-kubelet.io/vm-cpu-topology"],
        "nomad-kubelet.io/vm-cpu in workload's labels": ["nomad-kubelet.io/vm-cpu-features","nomad-kubelet.io/vm-cpu-topology"],
        "nomad-kubelet.io/volume in Pod's annotations": ["nomad-kubelet.io/vm-root-volume"],
        "nomad-kubelet.io/volume in Pod's labels": ["nomad-kubelet.io/vm-root-volume"],
        "nomad-kubelet.io/volume in workload's annotations": ["nomad-kubelet.io/vm-root-volume"],
        "nomad-kubelet.io/volume in workload's labels": ["nomad-kubelet.io/vm-root-volume"]}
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
    # From here on, there is a list of keys for each spot that has any.
    - name: suspects
      expression: >-
        variables.spots.filter(s, size(s[3]) > 0 && size(s[3]) <= 500).map(s, s[3].map(k,
          k.matches("(?i)nomad|kubelet") || "nomad-kubelet.io/" + k in variables.names,
          {"spot": dyn(s), "key": k})).filter(list, size(list) > 0)
    # near reads only the end of a long prefix, because the cost of its pattern grows with the text.
    - name: described
      expression: >-
        variables.suspects.map(list, list.map(f, {"key": f.key, "path": f.spot[0], "keys": f.spot[3],
          "place": dyn(f.spot[1] + "'s " + f.spot[2]),
          "scheduling": dyn(f.spot[2] in ["nodeSelector", "tolerations"]),
          "value": f.spot[2] == "labels" ? f.spot[3][f.key] : dyn(""),
          "template": f.spot[1] != "workload" ? dyn({}) :
            f.spot[2] == "labels" ? dyn(variables.labels) : dyn(variables.annotations),
          "id": dyn(f.key.startsWith("nomad-kubelet.io/") ? f.key : f.key.find("^[^/]*/")),
          "last": dyn(f.key.find("[^/]*$")),
          "ours": dyn(f.key.matches("(?i)^([^/]*[.])?nomad-kubelet[.]io/")),
          "near": dyn(f.key.find("^[^/]*$|[^/]{0,40}/").matches(
            "(?i)^([^/]*[.])?([^.]{1,3}mad|n[^.]{1,3}ad|no[^.]{1,3}d|nom[^.]{1,3})[-_.]?(kub[^.]{1,4}|kubel[^.]{3}|ku[^.]{2,3}let|[^.]{2,4}elet)(([.]k8s|[.]kubernetes)?[.]?[^./]{0,5}/|[.]io[^/]+$)"))}))
    - name: wrong
      expression: >-
        variables.described.map(list, list.filter(f,
          !(f.id in variables.names && variables.names[f.id].right.exists(p,
            p == f.place || p == f.place + " with the value " + f.value)) &&
          !(f.key in f.template && f.template[f.key] == f.keys[f.key]) &&
          !(f.key in variables.configured && (f.scheduling || request.kind.kind == "Node")) &&
          !(variables.path == "" && f.path == "metadata.labels" && f.key == "run" &&
            f.value == object.metadata.?name.orValue(""))))
    # These are the wrong keys for this copy of the policy. A key is not new if the old object has it in the same field,
    # with the same value.
    - name: judged
      expression: >-
        variables.wrong.map(list, list.filter(f, variables.refuses == (f.ours && !variables.excused &&
          (request.operation == "CREATE" || !variables.oldSpots.exists(s,
            s[0] == f.path && f.key in s[3] && (f.scheduling || s[3][f.key] == f.keys[f.key]))))))
    # The search for the nearest name is the only expensive step. With more keys, it could exceed the limit of CEL.
    - name: few
      expression: >-
        variables.judged.map(list, size(list.filter(f, (f.ours || f.near) && !(f.id in variables.names)))).sum() <= 16
    # meant has the IDs of the names that the user can have meant. The first in the alphabet counts.
    - name: guessed
      expression: >-
        variables.judged.map(list, list.map(f, {"f": dyn(f), "meant": dyn(
          f.id in variables.names ? [f.id] :
          !f.ours && !f.near ?
            ["nomad-kubelet.io/" + (f.key.matches("^(nomad|kubelet)([.]io)?/") ? f.last : f.key)]
              .filter(id, id in variables.names && variables.names[id].bare.exists(p, [f.place.replace("workload", "Pod")].exists(place,
                p == place || p == place + " with the value " + f.value ||
                p == place + " with the value <beside run>" &&
                ["run", "nomad-kubelet.io/run"].exists(r, f.keys[?r].orValue("") in ["always", "sandbox"])))) :
          !variables.few ? [] :
          [[string(f.last), f.key.find("^[^./]*")]
            .map(w, "^" + w.lowerAscii().replace("nomad-kubelet.io", "").findAll("[^-_.]").join("") + "$")
            .map(w, [w.findAll(".."), w.substring(1).findAll(".."), w.findAll(".")])
            .map(w, {"pairs": w[0] + w[1], "letters": w[2]})]
          .map(written, variables.letters.map(id,
            [written[id.endsWith("/") ? 1 : 0]].map(w, [variables.letters[id]].map(name,
              200 * w.pairs.map(p, name.contains(p) ? 1 : 0).sum() / (size(w.letters) + size(name) - 2) +
              (size(w.letters) == size(name) && w.letters.all(l, name.contains(l)) ? 30 : 0))[0])
            .map(score, score >= 50, {"id": dyn(id), "score": dyn(score + (variables.names[id].right.exists(p,
              p == f.place || p == f.place + " with the value " + f.value) ? 10 : 0))}))
            .map(found, size(found) > 0, found[0]))
          .map(all, all.map(a, all.all(b, b.score <= a.score), a.id))[0])}))
    - name: slips
      expression: >-
        variables.guessed.map(list, list
          .map(g, {"f": g.f, "id": dyn(size(g.meant) > 0 ? g.meant.map(id, string(id)).min() : "")})
          .filter(g, g.f.ours || g.id != "" && !(g.id in g.f.keys) && !(g.id in g.f.template))
          .map(g, g.f.path + "[" + g.f.key + "] " + (g.f.scheduling ? "is not on our Nodes: " : "has no effect: ") +
            (g.id == "" ? "use a name from docs/reference/annotations.md" :
            [variables.longer[?(g.id + " in " + g.f.place)].orValue([string(g.id)])].map(ids,
            [variables.names[ids[0]]].map(name,
              size(name.advised) == 0 ? "remove it, because only our programs set it" :
              [(variables.spots.map(s, name.advised.exists(p, p == s[1] + "'s " + s[2] ||
                p == s[1] + "'s " + s[2] + " with the value " + g.f.value), string(s[0])) +
                ["a " + name.advised.join(", or a ")])[0]].map(place,
              ids[0] == g.f.id ? "move it to " + place :
              [ids.map(id, variables.names[id].key[0]).join(" or ") +
                (name.right.exists(p, p == g.f.place || p == g.f.place + " with the value " + g.f.value) ?
                "" : " in " + place)].map(text,
              "nomad-kubelet.io/" + g.f.last == ids[0] ? "write " + text : "did you mean " + text + "?")[0])[0])[0])[0]))
          .map(text, string(text)).join("; ")).filter(text, text != "").join("; ")
    - name: onlyForVMs
      expression: >-
        variables.class in variables.vms || !(variables.class in ["", "nomad-sandbox", "nomad-vm-pod"]) ? "" :
        variables.ofVMs.map(k, k in dyn(variables.annotations) && variables.refuses == (!variables.excused &&
          (request.operation == "CREATE" || variables.oldClass in variables.vms ||
            dyn(variables.oldAnnotations)[?k] != dyn(variables.annotations)[?k])),
          string(variables.path + "metadata.annotations[" + k + "] has no effect: it is for a VM, so set " +
          variables.path + "spec.runtimeClassName to nomad-vm")).join("; ")
    - name: unusedClaims
      expression: >-
        variables.unused
        .filter(v, variables.refuses == (!variables.excused && (request.operation == "CREATE" || !(v in variables.oldUnused))))
        .map(v, v[0] + "[" + v[1] + "] is a claim that the VM does not use: mount it, or name it in " +
          variables.path + "metadata.annotations[nomad-kubelet.io/vm-root-volume]").join("; ")
    # The API server drops a message of more than 5 KiB, and cuts all warnings short if they exceed 4 KiB together.
    - name: message
      expression: >-
        ((size(variables.suspects) == 0 ? [] : [
          size(variables.slips) > 2000 ? variables.slips.substring(0, 2000) + "..." : variables.slips,
          size(variables.onlyForVMs) > 700 ? variables.onlyForVMs.substring(0, 700) + "..." : variables.onlyForVMs]) +
        [size(variables.unusedClaims) > 700 ? variables.unusedClaims.substring(0, 700) + "..." : variables.unusedClaims])
        .map(text, text != "", string(text)).join("; ")
  validations:
    # kubectl prints equal warnings only once, so each names its object.
    - expression: variables.message == ""
      messageExpression: 'request.kind.kind + " " + object.metadata.?name.orValue("") + ": " + variables.message'
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: nomad-kubelet-names
  labels:
    app.kubernetes.io/name: nomad-kubelet
spec:
  policyName: nomad-kubelet-names
  validationActions: [Warn]
