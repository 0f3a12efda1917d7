# Each document is followed by the warnings that it gives, with @ for our prefix. TestSlips in test/e2e gives it to
# kubectl, and TestSlipsOfAllKinds in internal/cli/dryrun to translate.
# Without the prefix.
apiVersion: v1
kind: Pod
metadata:
  name: never
  annotations: {vm-root-volume: a, constraints: b, nomad-kubelet/sandbox-network: none}
  labels: {burst: never}
spec:
  containers: [{name: c, image: a}]
#> metadata.annotations[vm-root-volume] has no effect: write @vm-root-volume
#> metadata.annotations[constraints] has no effect: write @constraints
#> metadata.annotations[nomad-kubelet/sandbox-network] has no effect: write @sandbox-network
#> metadata.labels[burst] has no effect: write @burst
---
# The names of others. `kubectl run never` labels its pod run=never.
apiVersion: v1
kind: Pod
metadata:
  name: never
  annotations: {vm-size: a, example.org/vm-tpm: b, nomad.example.org/job: c, nomad-kubelet.example.org/team: d}
  labels: {run: never, site: a, client: b, nomad-kubelet: "true"}
spec:
  containers: [{name: c, image: a}]
---
# The name is also there with its prefix.
apiVersion: v1
kind: Pod
metadata:
  name: never
  labels: {run: sandbox, burst: never, nomad-kubelet.io/burst: never}
spec:
  containers: [{name: c, image: a}]
---
# The claim of an ephemeral volume.
apiVersion: v1
kind: Pod
metadata:
  name: never
spec:
  containers: [{name: c, image: a}]
  volumes:
    - {name: e, emptyDir: {}}
    - name: v
      ephemeral:
        volumeClaimTemplate:
          metadata: {labels: {run: never}}
          spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
#> spec.volumes[v].ephemeral.volumeClaimTemplate.metadata.labels[run] has no effect: write @run
---
# A label for an annotation, and the reverse.
apiVersion: v1
kind: Pod
metadata:
  name: never
  labels: {nomad-kubelet.io/sandbox-network: none}
  annotations: {nomad-kubelet.io/burst: never}
spec:
  containers: [{name: c, image: a}]
#> metadata.labels[@sandbox-network] has no effect: move it to metadata.annotations
#> metadata.annotations[@burst] has no effect: move it to metadata.labels
---
# The names of other objects on a pod.
apiVersion: v1
kind: Pod
metadata:
  name: never
  labels: {nomad-kubelet.io/run: always, nomad-kubelet.io/node: a, nomad-kubelet.io/node-pool: gpu}
  annotations: {nomad-kubelet.io/consul-port: http, nomad-kubelet.io/enforce-size: "true"}
spec:
  containers: [{name: c, image: a}]
#> metadata.labels[@run] has no effect: move it to a Namespace's labels, or a Pod's labels with the value never, or a PersistentVolumeClaim's labels with the value never
#> metadata.labels[@node] has no effect: move it to a Namespace's labels
#> metadata.labels[@node-pool] has no effect: move it to spec.nodeSelector
#> metadata.annotations[@consul-port] has no effect: move it to a Service's annotations
#> metadata.annotations[@enforce-size] has no effect: remove it, because only our programs set it
---
# Misspelled names.
apiVersion: v1
kind: Pod
metadata:
  name: never
  annotations:
    nomad-kubelet.io/root-volume: a
    nomad-kubelet.io/image-checksums: a
    nomad-kubelet.io/Sandbox_Network: a
    nomad-kubelet.io/vmUserData: a
    nomad-kubelet.io/vm-tmp: a
    nomad-kubelet.io/vm-ssh-key: a
    nomad-kubelet.io/constraint: a
    nomad-kubelet.io/affinity: a
    nomad-kubelet.io/colour: a
    nomad-kubelet.io/brust: a
spec:
  containers: [{name: c, image: a}]
#> metadata.annotations[@root-volume] has no effect: did you mean @vm-root-volume?
#> metadata.annotations[@image-checksums] has no effect: did you mean @image-checksum?
#> metadata.annotations[@Sandbox_Network] has no effect: did you mean @sandbox-network?
#> metadata.annotations[@vmUserData] has no effect: did you mean @vm-user-data?
#> metadata.annotations[@vm-tmp] has no effect: did you mean @vm-tpm?
#> metadata.annotations[@vm-ssh-key] has no effect: did you mean @vm-ssh-keys?
#> metadata.annotations[@constraint] has no effect: did you mean @constraints?
#> metadata.annotations[@affinity] has no effect: did you mean @affinities?
#> metadata.annotations[@colour] has no effect: use a name from docs/reference/annotations.md
#> metadata.annotations[@brust] has no effect: did you mean @burst in metadata.labels?
---
# Short forms that are other names. As a selector, network or sandbox would leave the pod Pending.
apiVersion: v1
kind: Pod
metadata:
  name: never
  labels: {nomad-kubelet.io/sandbox: none, nomad-kublet.io/network: none, nomad-kubelet.io/vm-network: user, nomad-kubelet.io/client: a}
  annotations:
    nomad-kubelet.io/network: none
    nomad-kubelet.io/sandbox: none
    nomad-kubelet.io/networks: none
    nomad-kubelet.io/volume: a
spec:
  containers: [{name: c, image: a}]
  runtimeClassName: nomad-sandbox
  nodeSelector: {nomad-kubelet.io/node: a, nomad-kubelet.io/network: a, nomad-kubelet.io/sandbox: "true"}
#> metadata.labels[@sandbox] has no effect: did you mean @sandbox-network in metadata.annotations?
#> metadata.labels[@vm-network] has no effect: move it to metadata.annotations
#> metadata.labels[@client] has no effect: move it to spec.nodeSelector
#> metadata.annotations[@network] has no effect: did you mean @sandbox-network or @vm-network?
#> metadata.annotations[@sandbox] has no effect: did you mean @sandbox-network?
#> metadata.annotations[@networks] has no effect: did you mean @sandbox-network or @vm-network?
#> metadata.labels[nomad-kublet.io/network] has no effect: did you mean @sandbox-network or @vm-network in metadata.annotations?
#> metadata.annotations[@volume] has no effect: did you mean @vm-root-volume?
#> spec.nodeSelector[@node] is not on our Nodes: did you mean @node-class or @node-pool or @virtual-node?
---
# A short form on a workload.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: never
  annotations: {nomad-kubelet.io/network: none}
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}}
    spec:
      containers: [{name: c, image: a}]
#> metadata.annotations[@network] has no effect: did you mean @sandbox-network or @vm-network in spec.template.metadata.annotations?
---
# A short form on a namespace.
apiVersion: v1
kind: Namespace
metadata:
  name: never
  labels: {nomad-kubelet.io/network: ignore}
#> metadata.labels[@network] has no effect: did you mean @network-policies?
---
# Misspelled prefixes.
apiVersion: v1
kind: Pod
metadata:
  name: never
  annotations:
    Nomad-Kubelet.io/vm-tpm: a
    nomad-kublet.io/vm-cds: a
    nomadkubelet.io/vm-screens: a
    nomad-kubelet.com/burst: a
    nomad-kubelet.io.vm-ready: a
    vm.nomad-kubelet.io/root-volume: a
spec:
  containers: [{name: c, image: a}]
#> metadata.annotations[Nomad-Kubelet.io/vm-tpm] has no effect: write @vm-tpm
#> metadata.annotations[nomad-kublet.io/vm-cds] has no effect: write @vm-cds
#> metadata.annotations[nomadkubelet.io/vm-screens] has no effect: did you mean @vm-screen?
#> metadata.annotations[nomad-kubelet.com/burst] has no effect: write @burst in metadata.labels
#> metadata.annotations[nomad-kubelet.io.vm-ready] has no effect: did you mean @vm-ready?
#> metadata.annotations[vm.nomad-kubelet.io/root-volume] has no effect: did you mean @vm-root-volume?
---
# With each of these prefixes, untrusted code would keep its network.
apiVersion: v1
kind: Pod
metadata:
  name: never
  annotations:
    nomd-kubelet.io/sandbox-network: none
    nomas-kubelet.io/sandbox-network: none
    momad-kubelet.io/sandbox-network: none
    normad-kubelet.io/sandbox-network: none
    omad-kubelet.io/sandbox-network: none
    onmad-kubelet.io/sandbox-network: none
    nomad-cubelet.io/sandbox-network: none
    nomad-ubelet.io/sandbox-network: none
    nomad-kubectl.io/sandbox-network: none
    nomad-kubelet.oi/sandbox-network: none
    nomad-kubelet-io/sandbox-network: none
    nomad-kubelet.k8s.io/sandbox-network: none
    nomad.io/sandbox-network: none
    nomad/sandbox-network: none
    kubelet.io/sandbox-network: none
spec:
  containers: [{name: c, image: a}]
#> metadata.annotations[nomd-kubelet.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[nomas-kubelet.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[momad-kubelet.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[normad-kubelet.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[omad-kubelet.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[onmad-kubelet.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[nomad-cubelet.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[nomad-ubelet.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[nomad-kubectl.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[nomad-kubelet.oi/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[nomad-kubelet-io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[nomad-kubelet.k8s.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[nomad.io/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[nomad/sandbox-network] has no effect: write @sandbox-network
#> metadata.annotations[kubelet.io/sandbox-network] has no effect: write @sandbox-network
---
# The domains of others. A warning would fail kubectl apply --warnings-as-errors.
apiVersion: v1
kind: Pod
metadata:
  name: never
  annotations:
    nomad-k8s.example.com/region: a
    nomad-kafka.example.com/client: a
    nomad-kafka.example.com/constraints: a
    nomad-kafka.io/client: a
    nomad-k8s.io/region: a
    nomad-kubeflow.io/site: a
    nomad-kubelet.example.com/client: a
    nomad-kubelet.io.example.com/client: a
    nomad.example.com/constraints: a
    my-nomad-kubelet.io/client: a
    virtual-kubelet.io/provider: a
    kubelet.kubernetes.io/node: a
spec:
  containers: [{name: c, image: a}]
  nodeSelector: {nomad-k8s.example.com/region: a}
---
# An exported pod, with what we have written.
apiVersion: v1
kind: Pod
metadata:
  name: never
  labels: {nomad-kubelet.io/burst: allowed, nomad-kubelet.io/run: never}
  annotations:
    nomad-kubelet.io/job: a
    nomad-kubelet.io/allocation: a
    nomad-kubelet.io/client: a
    nomad-kubelet.io/ui: a
    nomad-kubelet.io/added: '{}'
spec:
  containers: [{name: c, image: a}]
  nodeSelector: {nomad-kubelet.io/virtual-node: nomad, runtime.nomad-kubelet.io/any: "true", meta.nomad-kubelet.io/rack: a}
  tolerations: [{key: nomad-kubelet.io/provider, operator: Exists}, {operator: Exists}]
---
# A node selector.
apiVersion: v1
kind: Pod
metadata:
  name: never
spec:
  containers: [{name: c, image: a}]
  nodeSelector: {nomad-kubelet.io/nodepool: a, runtimes.nomad-kubelet.io/nomad-vm: "true", nomad-kubelet.io/run: always}
#> spec.nodeSelector[@nodepool] is not on our Nodes: did you mean @node-pool?
#> spec.nodeSelector[runtimes.@nomad-vm] is not on our Nodes: did you mean runtime.@CLASS?
#> spec.nodeSelector[@run] is not on our Nodes: move it to a Namespace's labels, or a Pod's labels with the value never, or a PersistentVolumeClaim's labels with the value never
---
# A toleration.
apiVersion: v1
kind: Pod
metadata:
  name: never
spec:
  containers: [{name: c, image: a}]
  tolerations: [{key: nomad-kubelet.io/providers, operator: Exists}]
#> spec.tolerations[@providers] is not on our Nodes: did you mean @provider?
---
# A spread.
apiVersion: v1
kind: Pod
metadata:
  name: never
spec:
  containers: [{name: c, image: a}]
  topologySpreadConstraints: [{topologyKey: nomad-kubelet.io/clients, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}]
#> spec.topologySpreadConstraints[@clients] is not on our Nodes: did you mean @client?
---
# A node affinity.
apiVersion: v1
kind: Pod
metadata:
  name: never
spec:
  containers: [{name: c, image: a}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: nomad-kubelet.io/KVM, operator: Exists}]}]
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 1, preference: {matchExpressions: [{key: nomad-kubelet.io/provider, operator: Exists}]}}
#> spec.affinity.nodeAffinity[@KVM] is not on our Nodes: did you mean @kvm?
#> spec.affinity.nodeAffinity[@provider] is not on our Nodes: move it to spec.tolerations
---
# A required pod affinity, and a preferred anti-affinity.
apiVersion: v1
kind: Pod
metadata:
  name: never
spec:
  containers: [{name: c, image: a}]
  affinity:
    podAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: nomad-kubelet.io/clientid, labelSelector: {matchLabels: {a: b}}}
        - {topologyKey: nomad-kubelet.io/client, labelSelector: {matchLabels: {a: b}}}
    podAntiAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 1, podAffinityTerm: {topologyKey: nomad-kubelet.io/clientid, labelSelector: {matchLabels: {a: b}}}}
#> spec.affinity.podAffinity[@clientid] is not on our Nodes: did you mean @client-id?
#> spec.affinity.podAntiAffinity[@clientid] is not on our Nodes: did you mean @client-id?
---
# The reverse, in a template. The anti-affinity would separate no replicas.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: never
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}}
    spec:
      containers: [{name: c, image: a}]
      affinity:
        podAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - {weight: 1, podAffinityTerm: {topologyKey: nomad-kubelet.io/clientid, labelSelector: {matchLabels: {a: b}}}}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: nomad-kubelet.io/clientid, labelSelector: {matchLabels: {a: b}}}
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {a: b}}}
#> spec.template.spec.affinity.podAffinity[@clientid] is not on our Nodes: did you mean @client-id?
#> spec.template.spec.affinity.podAntiAffinity[@clientid] is not on our Nodes: did you mean @client-id?
---
# The scheduling of a RuntimeClass.
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata:
  name: never
handler: a
scheduling:
  nodeSelector: {nomad-kubelet.io/nodepool: a, runtime.nomad-kubelet.io/never: "true", nomad-kubelet.io/provider: nomad}
  tolerations: [{key: nomad-kubelet.io/providers, operator: Exists}, {key: nomad-kubelet.io/empty, operator: Exists}]
#> scheduling.nodeSelector[@nodepool] is not on our Nodes: did you mean @node-pool?
#> scheduling.nodeSelector[@provider] is not on our Nodes: move it to scheduling.tolerations
#> scheduling.tolerations[@providers] is not on our Nodes: did you mean @provider?
---
# A RuntimeClass without scheduling.
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata:
  name: never
  labels: {nomad-kubelet.io/node-pool: a}
handler: a
#> metadata.labels[@node-pool] has no effect: move it to scheduling.nodeSelector
---
# The topologies of a StorageClass.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: never
provisioner: example.org/a
allowedTopologies:
  - matchLabelExpressions: [{key: nomad-kubelet.io/site, values: [a]}]
  - matchLabelExpressions: [{key: nomad-kubelet.io/nodepool, values: [a]}]
#> allowedTopologies[@nodepool] is not on our Nodes: did you mean @node-pool?
---
# The node affinity of a volume.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: never
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  hostPath: {path: /a}
  nodeAffinity:
    required:
      nodeSelectorTerms:
        - matchExpressions: [{key: nomad-kubelet.io/client-id, operator: Exists}]
        - matchExpressions: [{key: nomad-kubelet.io/clientid, operator: Exists}]
#> spec.nodeAffinity[@clientid] is not on our Nodes: did you mean @client-id?
---
# Without the prefix in a template.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: never
spec:
  selector: {matchLabels: {run: never}}
  template:
    metadata: {labels: {run: never}, annotations: {vm-tpm: 'true'}}
    spec:
      containers: [{name: c, image: a}]
#> spec.template.metadata.labels[run] has no effect: write @run
#> spec.template.metadata.annotations[vm-tpm] has no effect: write @vm-tpm
---
# The workload's own metadata.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: never
  labels: {nomad-kubelet.io/run: never}
  annotations: {nomad-kubelet.io/constraint: a, sandbox-network: none}
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}}
    spec:
      containers: [{name: c, image: a}]
#> metadata.labels[@run] has no effect: move it to spec.template.metadata.labels
#> metadata.annotations[@constraint] has no effect: did you mean @constraints in spec.template.metadata.annotations?
#> metadata.annotations[sandbox-network] has no effect: write @sandbox-network in spec.template.metadata.annotations
---
# A Deployment gives its ReplicaSet its annotations, and the labels of its template.
apiVersion: apps/v1
kind: ReplicaSet
metadata:
  name: never
  labels: {nomad-kubelet.io/run: never, nomad-kubelet.io/burst: never}
  annotations: {nomad-kubelet.io/job: a, nomad-kubelet.io/constraints: "[]"}
spec:
  selector: {matchLabels: {nomad-kubelet.io/run: never, nomad-kubelet.io/burst: never}}
  template:
    metadata: {labels: {nomad-kubelet.io/run: never, nomad-kubelet.io/burst: never}, annotations: {nomad-kubelet.io/constraints: "[]"}}
    spec:
      containers: [{name: c, image: a}]
---
# Only the value in the template counts.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: never
  annotations: {nomad-kubelet.io/constraints: a}
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}, annotations: {nomad-kubelet.io/constraints: "[]"}}
    spec:
      containers: [{name: c, image: a}]
#> metadata.annotations[@constraints] has no effect: move it to spec.template.metadata.annotations
---
# An annotation of a VM on a container.
apiVersion: v1
kind: ReplicationController
metadata:
  name: never
  annotations: {nomad-kubelet.io/affinities: a}
spec:
  template:
    metadata: {labels: {a: b}, annotations: {nomad-kubelet.io/vm-root-volume: root}}
    spec:
      containers: [{name: c, image: a}]
#> metadata.annotations[@affinities] has no effect: move it to spec.template.metadata.annotations
#> spec.template.metadata.annotations[@vm-root-volume] has no effect: it is for a VM, so set spec.template.spec.runtimeClassName to nomad-vm
---
# The sandbox would keep its network. Kubernetes gives a Job the labels of its template.
apiVersion: batch/v1
kind: Job
metadata:
  name: never
spec:
  template:
    metadata: {labels: {nomad-kubelet.io/burst: never}, annotations: {nomad-kubelet.io/sandbox-networking: none}}
    spec:
      containers: [{name: c, image: a}]
      runtimeClassName: nomad-sandbox
      restartPolicy: Never
#> spec.template.metadata.annotations[@sandbox-networking] has no effect: did you mean @sandbox-network?
---
# A CronJob's jobTemplate.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: never
spec:
  schedule: 0 0 * * *
  jobTemplate:
    metadata: {annotations: {nomad-kubelet.io/sandbox-network: none}}
    spec:
      template:
        metadata: {labels: {a: b}}
        spec:
          containers: [{name: c, image: a}]
          restartPolicy: Never
#> spec.jobTemplate.metadata.annotations[@sandbox-network] has no effect: move it to spec.jobTemplate.spec.template.metadata.annotations
---
# A CronJob's pod template.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: never
spec:
  schedule: 0 0 * * *
  jobTemplate:
    metadata: {}
    spec:
      template:
        metadata: {labels: {a: b}, annotations: {vm-tpm: a}}
        spec:
          containers: [{name: c, image: a}]
          restartPolicy: Never
#> spec.jobTemplate.spec.template.metadata.annotations[vm-tpm] has no effect: write @vm-tpm
---
# The VM would lose its disk.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: never
  annotations: {nomad-kubelet.io/vm-root-volume: root}
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}}
    spec:
      containers: [{name: c, image: a}]
      runtimeClassName: nomad-vm
  volumeClaimTemplates:
    - metadata: {name: root}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
#> metadata.annotations[@vm-root-volume] has no effect: move it to spec.template.metadata.annotations
#> spec.volumeClaimTemplates[root] is a claim that the VM does not use: mount it, or name it in spec.template.metadata.annotations[@vm-root-volume]
---
# The claims of a StatefulSet.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: never
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}}
    spec:
      containers: [{name: c, image: a}]
  volumeClaimTemplates:
    - metadata: {name: a, labels: {run: never}}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
    - metadata: {name: b, annotations: {nomad-kubelet.io/vm-root-volume: b}}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
#> spec.volumeClaimTemplates[a].metadata.labels[run] has no effect: write @run
#> spec.volumeClaimTemplates[b].metadata.annotations[@vm-root-volume] has no effect: move it to spec.template.metadata.annotations
---
# A VM that uses its claims.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: never
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}, annotations: {nomad-kubelet.io/vm-root-volume: root}}
    spec:
      containers: [{name: c, image: a, volumeMounts: [{name: data, mountPath: /data}]}]
      runtimeClassName: nomad-vm
  volumeClaimTemplates:
    - metadata: {name: root}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
    - metadata: {name: data, labels: {nomad-kubelet.io/run: never}}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
# An unused claim, without any name of ours.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: never
spec:
  selector: {matchLabels: {a: b}}
  template:
    metadata: {labels: {a: b}}
    spec:
      containers: [{name: c, image: a}]
      runtimeClassName: nomad-vm
      volumes: [{name: e, emptyDir: {}}, {name: disk, persistentVolumeClaim: {claimName: a}}]
#> spec.template.spec.volumes[disk] is a claim that the VM does not use: mount it, or name it in spec.template.metadata.annotations[@vm-root-volume]
---
# A PodTemplate.
apiVersion: v1
kind: PodTemplate
metadata:
  name: never
template: {metadata: {labels: {nomad-kubelet.io/constraints: a}}, spec: {containers: [{name: c, image: a}]}}
#> template.metadata.labels[@constraints] has no effect: move it to template.metadata.annotations
---
# A claim. A StatefulSet gives it the labels of its selector.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: never
  labels: {run: never, nomad-kubelet.io/burst: never}
  annotations: {nomad-kubelet.io/vm-root-volume: a, nomad-kubelet.io/copied: b}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
#> metadata.labels[run] has no effect: write @run
#> metadata.annotations[@vm-root-volume] has no effect: move it to a Pod's annotations
---
# A Service.
apiVersion: v1
kind: Service
metadata:
  name: never
  labels: {run: never, nomad-kubelet.io/consul-export: "true", nomad-kubelet.io/consul-import-made: a}
  annotations: {consul-port: a, nomad-kubelet.io/nomad-imports: b}
spec: {ports: [{port: 80}]}
#> metadata.annotations[consul-port] has no effect: write @consul-port
#> metadata.labels[@consul-export] has no effect: move it to metadata.annotations
#> metadata.annotations[@nomad-imports] has no effect: did you mean @nomad-import?
---
# A namespace without the prefix.
apiVersion: v1
kind: Namespace
metadata:
  name: never
  labels: {run: always, node: a}
  annotations: {consul-import: a}
#> metadata.labels[run] has no effect: write @run
#> metadata.labels[node] has no effect: write @node
#> metadata.annotations[consul-import] has no effect: write @consul-import
---
# The labels beside run.
apiVersion: v1
kind: Namespace
metadata:
  name: never
  labels: {nomad-kubelet.io/run: always, site: a, network-policies: ignore}
#> metadata.labels[site] has no effect: write @site
#> metadata.labels[network-policies] has no effect: write @network-policies
---
# The labels of others.
apiVersion: v1
kind: Namespace
metadata:
  name: never
  labels: {run: nightly, site: berlin, burst: enabled}
---
# A namespace with the prefix.
apiVersion: v1
kind: Namespace
metadata:
  name: never
  labels: {nomad-kubelet.io/runs: sandbox, nomad-kubelet.io/burst: never}
  annotations: {nomad-kubelet.io/run: always, nomad-kubelet.io/sandbox-network: none}
#> metadata.labels[@runs] has no effect: did you mean @run?
#> metadata.labels[@burst] has no effect: move it to a Pod's labels
#> metadata.annotations[@run] has no effect: move it to metadata.labels
#> metadata.annotations[@sandbox-network] has no effect: move it to a Pod's annotations
---
# A Node.
apiVersion: v1
kind: Node
metadata:
  name: never
  labels: {nomad-kubelet.io/kvm: "true", host-volume.nomad-kubelet.io/data: "true", nomad-kubelet.io/adress-pinned: "true"}
  annotations: {nomad-kubelet.io/provider: nomad, nomad-kubelet.io/address-pinned: "true"}
#> metadata.labels[@adress-pinned] has no effect: did you mean @address-pinned?
#> metadata.annotations[@address-pinned] has no effect: move it to metadata.labels
---
# A StorageClass.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: never
  labels: {nomad-kubelet.io/run: never}
provisioner: example.org/a
#> metadata.labels[@run] has no effect: move it to a Namespace's labels, or a Pod's labels with the value never, or a PersistentVolumeClaim's labels with the value never
---
# An exported volume.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: never
  labels: {nomad-kubelet.io/site: a, nomad-kubelet.io/vm-address: keep}
  annotations: {nomad-kubelet.io/vm-address-assigned: a, nomad-kubelet.io/moving: b}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /a}}
---
# A ConfigMap.
apiVersion: v1
kind: ConfigMap
metadata:
  name: never
  annotations: {nomad-kubelet.io/vm-user-data: a}
#> metadata.annotations[@vm-user-data] has no effect: move it to a Pod's annotations
---
# A name with a variable part.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: nomad-kubelet-config
  labels: {allow-change.nomad-kubelet.io/a: "true"}
  annotations: {allow-change.nomad-kubelet.io/b: "true", allow-changes.nomad-kubelet.io/c: "true"}
#> metadata.labels[allow-change.@a] has no effect: move it to metadata.annotations
#> metadata.annotations[allow-changes.@c] has no effect: did you mean allow-change.@ID?
---
# kubectl expose copies the labels of a pod.
apiVersion: v1
kind: Service
metadata:
  name: never
  labels: {nomad-kubelet.io/run: never, nomad-kubelet.io/burst: allowed}
spec: {ports: [{port: 80}]}
