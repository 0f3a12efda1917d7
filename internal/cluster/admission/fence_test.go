package admission

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

func TestUntrustedPodsAreFenced(t *testing.T) {
	const fenced = `169.254.20.53`
	for _, runtime := range []translate.Runtime{
		{Driver: translate.DriverDocker, Sandbox: true}, {Driver: translate.DriverDocker, VMPod: true}, {Driver: translate.DriverQemu},
	} {
		for _, c := range []struct {
			network           translate.NetworkMode
			untrusted, exempt bool
			want              string
		}{
			{translate.NetworkBridge, true, false, "fenced"},
			{translate.NetworkNetbridge, true, false, "fenced"},
			{"cni/other", true, false, "rejected"},
			{"cni/other", true, true, "free"},
			{translate.NetworkBridge, false, false, "free"},
		} {
			pod, in, _ := running(t, "vm")
			pod.Annotations, pod.Spec.Volumes, pod.Spec.Containers[0].VolumeMounts = nil, nil, nil
			pod.Spec.NodeSelector = map[string]string{nodelabels.Sandbox: fmt.Sprint(c.untrusted)}
			if runtime.Driver == translate.DriverDocker {
				pod.Spec.Containers[0].Image = "busybox"
			}
			n := &in.Node
			n.Runtimes, n.SandboxAcceptsVMs, n.SandboxAcceptsVMPods = map[string]translate.Runtime{class(pod): runtime}, true, true
			n.Network, n.PoliciesExemptClient, n.ClusterDNS = c.network, c.exempt, []string{fenced}
			n.Agent = agentversion.Fence - 1 // otherwise, the log driver needs the same agent
			result, err := Admit(pod, in)
			if c.want == "rejected" && strings.Contains(fmt.Sprint(err), "policiesExemptClient") {
				continue
			}
			must(t, err)
			job, _ := json.Marshal(result.Job)
			has := strings.Contains(string(job), `\"fence\":{\"nameServers\":[\"`+fenced)
			if got := map[bool]string{true: "fenced", false: "free"}[has]; got != c.want ||
				has != strings.Contains(string(job), `\u003e= 9"`) {
				t.Errorf("%+v, %+v: the pod is %s, or its job has the wrong agent:\n%s", runtime, c, got, job)
			}
			if runtime.Driver != translate.DriverQemu {
				continue
			}
			// A VM keeps the rule that it has started with.
			record, err := Parse(result.Job.Meta[Meta])
			must(t, err)
			n.PoliciesExemptClient = !c.exempt
			result, err = record.Upkeep(pod, in)
			if must(t, err); (result.Files.VM.Fence != nil) != has {
				t.Errorf("%+v: the fence has changed with the configuration", c)
			}
		}
	}
}
