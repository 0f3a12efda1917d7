apiVersion: v1
kind: Namespace
metadata: {name: batch}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: ResourceFlavor
metadata: {name: regular}
---
# Kueue adds this node selector and this toleration to the Jobs that it admits.
apiVersion: kueue.x-k8s.io/v1beta2
kind: ResourceFlavor
metadata: {name: nomad}
spec:
  nodeLabels: {type: virtual-kubelet}
  tolerations: [{key: nomad-kubelet.io/provider, operator: Equal, value: nomad, effect: NoSchedule}]
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: ClusterQueue
metadata: {name: hybrid}
spec:
  namespaceSelector: {}
  resourceGroups:
    - coveredResources: [cpu, memory]
      # Kueue tries the flavors in this order.
      flavors:
        - name: regular
          resources:
            - {name: cpu, nominalQuota: 500m}
            - {name: memory, nominalQuota: 1Gi}
        - name: nomad
          resources:
            - {name: cpu, nominalQuota: 500m}
            - {name: memory, nominalQuota: 1Gi}
---
apiVersion: kueue.x-k8s.io/v1beta2
kind: LocalQueue
metadata: {name: hybrid, namespace: batch}
spec: {clusterQueue: hybrid}
