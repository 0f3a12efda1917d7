package pods

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
)

// deniedMessage says what the token needs for a job. Nomad's answer does not name the missing permission.
func deniedMessage(namespace string, job *api.Job) string {
	needs := map[string]bool{"the capability submit-job": true}
	for _, v := range job.TaskGroups[0].Volumes {
		if v.Type == api.CSIVolumeTypeCSI {
			needs["the capability csi-mount-volume"], needs["the plugin policy read"] = true, true
		} else {
			needs[fmt.Sprintf("a policy for host_volume %q", v.Source)] = true
		}
	}
	return fmt.Sprintf("Nomad denies the pod's job in namespace %s (403): nomad-kubelet needs a valid token with %s: "+
		"see deploy/nomad/policy.hcl, which nomad-kubelet nomad-setup applies",
		namespace, strings.Join(slices.Sorted(maps.Keys(needs)), ", "))
}
