package translate

import (
	"encoding/json"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podkernel"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// A sandbox gets raw sockets only if its spec and its class say so. Each right that does not work has a note.
func TestRightsWorkOrAreExplained(t *testing.T) {
	sandbox, vm := Runtime{Sandbox: true, KernelRights: new(true)}, Runtime{VMPod: true, KernelRights: new(true)}
	const mesh = "capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW]}"
	for _, tc := range []struct {
		runtime  Runtime
		agent    int
		security string
		raw      bool
		notes    []string
	}{
		{runtime: sandbox},
		{runtime: sandbox, security: "capabilities: {add: [cap_net_raw, SYS_ADMIN]}", raw: true},
		{runtime: sandbox, security: "capabilities: {add: [NET_RAW], drop: [NET_RAW]}"},
		{runtime: sandbox, security: mesh, raw: true, notes: []string{"only iptables-legacy"}},
		{runtime: sandbox, security: "capabilities: {add: [ALL]}", raw: true, notes: []string{"only iptables-legacy"}},
		{runtime: sandbox, security: "capabilities: {add: [NET_ADMIN]}", notes: []string{"also needs NET_RAW", "only iptables"}},
		{runtime: sandbox, security: "capabilities: {add: [SYS_TIME]}", notes: []string{"SYS_TIME has little"}},
		{runtime: sandbox, security: "runAsUser: 7, capabilities: {add: [NET_RAW]}", raw: true, notes: []string{"only root"}},
		{runtime: sandbox, security: "runAsUser: 7, capabilities: {add: [NET_BIND_SERVICE]}"},
		{runtime: Runtime{Sandbox: true}, security: "capabilities: {add: [NET_RAW]}", notes: []string{"kernelRights"}},
		{runtime: vm, agent: agentversion.Current, security: "runAsUser: 7, " + mesh},
		{runtime: vm, agent: agentversion.PodKernels, security: mesh, notes: []string{"upgrade the clients"}},
	} {
		pod, in := readCase(t, "testdata/sandbox")
		pod.Annotations, pod.Spec = nil, corev1.PodSpec{RuntimeClassName: new("own")}
		if err := yaml.UnmarshalStrict([]byte("containers: [{name: c, image: i, securityContext: {"+tc.security+"}}]"), &pod.Spec); err != nil {
			t.Fatal(err)
		}
		tc.runtime.Driver = DriverDocker
		in.Node.Runtimes, in.Node.HostAccess, in.Node.Agent = map[string]Runtime{"own": tc.runtime}, HostAccess{}, tc.agent
		result, err := Job(pod, in)
		if err != nil {
			t.Fatal(err)
		}
		var c runtimespec.Container
		if err := json.Unmarshal([]byte(result.Job.TaskGroups[0].Tasks[0].Env[runtimespec.Variable]), &c); err != nil {
			t.Fatal(err)
		}
		if c.Kernel.Rights.Has(podkernel.NetRaw) != tc.raw {
			t.Errorf("%s: got the rights %+v", tc.security, c.Kernel.Rights)
		}
		var notes []string
		for _, n := range result.Notes {
			if strings.HasSuffix(n.Field, "capabilities.add") {
				notes = append(notes, n.Message)
			}
		}
		right := len(notes) == len(tc.notes)
		for i := 0; right && i < len(notes); i++ {
			right = strings.Contains(notes[i], tc.notes[i])
		}
		if !right {
			t.Errorf("%s: got the notes %q, want %q", tc.security, notes, tc.notes)
		}
	}
}
