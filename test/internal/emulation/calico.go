package emulation

import (
	"fmt"
	"strings"
)

// CalicoNode has the placement and the update strategy of calico-node in Calico's manifests, which are also Canal's.
// Its pod does nothing.
const CalicoNode = `
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: calico-node, namespace: kube-system}
spec:
  selector: {matchLabels: {k8s-app: calico-node}}
  updateStrategy: {rollingUpdate: {maxUnavailable: 1}}
  template:
    metadata: {labels: {k8s-app: calico-node}}
    spec:
      hostNetwork: true
      tolerations:
        - {effect: NoSchedule, operator: Exists}
        - {key: CriticalAddonsOnly, operator: Exists}
        - {effect: NoExecute, operator: Exists}
      nodeSelector: {kubernetes.io/os: linux}
      terminationGracePeriodSeconds: 0
      containers: [{name: calico-node, image: "busybox:1.36", command: [sleep, 1d]}]
`

// CalicoAPI is an apiVersion of Calico's IPPools.
type CalicoAPI string

// CalicoAPIs are the APIs of calico.yaml and of calico-v3-crds.yaml. With its own API server, Calico has both.
var CalicoAPIs = []CalicoAPI{"crd.projectcalico.org/v1", "projectcalico.org/v3"}

// Pools returns the name of the resource, and of its CRD.
func (api CalicoAPI) Pools() string {
	group, _, _ := strings.Cut(string(api), "/")
	return "ippools." + group
}

// CRD returns a CRD for the pools, without their schema.
func (api CalicoAPI) CRD() string {
	group, version, _ := strings.Cut(string(api), "/")
	return fmt.Sprintf(`
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %s}
spec:
  group: %s
  scope: Cluster
  names: {kind: IPPool, plural: ippools}
  versions: [{name: %s, served: true, storage: true,
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`, api.Pools(), group, version)
}

// Pool returns the pool that Calico creates for its pods.
func (api CalicoAPI) Pool(cidr string) string {
	return fmt.Sprintf("apiVersion: %s\nkind: IPPool\nmetadata: {name: default-ipv4-ippool}\nspec: {cidr: %s}", api, cidr)
}
