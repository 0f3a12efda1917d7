// Package kubernetes is the Helm chart of nomad-kubelet. The development cluster uses some of its manifests.
package kubernetes

import (
	_ "embed"
	"encoding/json"
	"strconv"
	"strings"
)

// The manifests that nomad-kubelet needs even if it runs outside of the cluster.
var (
	//go:embed serviceaccount.yaml
	ServiceAccount string
	//go:embed rbac.yaml
	RBAC string
	//go:embed admission.yaml
	Admission string
	//go:embed storage.yaml
	Storage string
	//go:embed runtimeclass.yaml
	VMClass string
	//go:embed sandbox.yaml
	Sandbox string
	//go:embed vmpod.yaml
	VMPod string
	//go:embed burst/burst.yaml
	Burst string
	//go:embed webhook.yaml
	Webhook string
	//go:embed names.yaml
	Names string
	//go:embed fixed.yaml
	fixed string
	//go:embed volumeroles.yaml
	VolumeRoles string
	//go:embed templates/sizedvolumes.yaml
	SizedVolumes string
)

// NamePolicies returns the policies that refuse requests without an effect, or warn about them, as the chart renders
// them. nodeKeys are the keys of the labels and taints that the configuration gives to Nodes.
func NamePolicies(nodeKeys ...string) string {
	keys, _ := json.Marshal(append([]string{"type"}, nodeKeys...)) // strings always marshal
	warns := strings.Replace(Names, `'["type"]'`, strconv.Quote(string(keys)), 1)
	refuses := strings.NewReplacer("nomad-kubelet-names", "nomad-kubelet-slips", "[Warn]", "[Deny]",
		"refuses, expression: 'false'", "refuses, expression: 'true'").Replace(warns)
	return warns + "---\n" + refuses + "---\n" + fixed
}
