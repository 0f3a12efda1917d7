package translate

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/agentversion"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

func podNetworkInputs(t *testing.T, spec string, change func(*NodeProfile)) (*corev1.Pod, Inputs) {
	t.Helper()
	pod := &corev1.Pod{}
	if !strings.Contains(spec, "containers:") {
		spec = "containers: [{name: c, image: i}], " + spec
	}
	if err := yaml.UnmarshalStrict([]byte("{metadata: {name: p, namespace: ns, uid: u}, spec: {"+spec+"}}"), pod); err != nil {
		t.Fatal(err)
	}
	in := Inputs{Cluster: "c", Node: NodeProfile{
		Network: NetworkNetbridge, Agent: agentversion.Current, ClusterDNS: []string{"10.96.0.10"},
		HostAccess: HostAccess{HostPorts: true, HostNetwork: true},
		Runtimes: map[string]Runtime{
			"sandbox": {Driver: DriverDocker, Sandbox: true},
			"tuned":   {Driver: DriverDocker, Config: map[string]any{"shm_size": 1}},
		},
	}}
	if change != nil {
		change(&in.Node)
	}
	in.Layout = Layout(pod, &in.Node)
	return pod, in
}

func TestWhoMakesTheNetwork(t *testing.T) {
	oldAgent := func(n *NodeProfile) { n.Agent = agentversion.Reservations }
	var volumes string
	for i := range mostMemoryVolumes + 1 {
		volumes += fmt.Sprintf("{name: v%d, emptyDir: {medium: Memory}},", i)
	}
	for name, c := range map[string]struct {
		spec string
		node func(*NodeProfile)
		// mode is the group's. withUsers is in the rejection of hostUsers: false, or empty.
		mode, withUsers string
	}{
		"plain":            {},
		"fifth agent":      {node: func(n *NodeProfile) { n.Agent = agentversion.Namespaces }, mode: "host"},
		"old agent":        {node: oldAgent, mode: "cni/netbridge"},
		"unfit client":     {node: func(n *NodeProfile) { n.PauseContainers = true }, mode: "cni/netbridge"},
		"bridge":           {node: func(n *NodeProfile) { n.Network = "" }, mode: "bridge", withUsers: "requires the pod network"},
		"sandbox":          {spec: "runtimeClassName: sandbox", mode: "cni/netbridge", withUsers: "only with runc"},
		"driver settings":  {spec: "runtimeClassName: tuned", mode: "cni/netbridge", withUsers: `runtimes["tuned"].config`},
		"shared processes": {spec: "shareProcessNamespace: true", mode: "cni/netbridge", withUsers: "shareProcessNamespace"},
		"many mounts":      {spec: "volumes: [" + volumes + "]", mode: "cni/netbridge", withUsers: "at most 8"},
		"host port": {spec: "containers: [{name: c, image: i, ports: [{containerPort: 1, hostPort: 1}]}]",
			mode: "cni/netbridge", withUsers: "hostPort"},
	} {
		t.Run(name, func(t *testing.T) {
			pod, in := podNetworkInputs(t, c.spec, c.node)
			result, err := Job(pod, in)
			if err != nil {
				t.Fatal(err)
			}
			group := result.Job.TaskGroups[0]
			own := group.Tasks[0].Config["network_mode"] == "none"
			mode, agent := "", ">= 7"
			if len(group.Networks) > 0 {
				mode = group.Networks[0].Mode
			} else if spec := group.Tasks[0].Env[runtimespec.Variable]; !strings.Contains(spec, `nameserver 10.96.0.10\n`) {
				t.Errorf("the runtime gets no name server: %s", spec)
			}
			if mode != c.mode || own != (mode == "host" || mode == "") || own != (JobLayout(result.Job.Meta) == 3) {
				t.Errorf("got the mode %s, the task %v and the metadata %v, want %s", mode, group.Tasks[0].Config, result.Job.Meta, c.mode)
			}
			if in.Node.Agent == agentversion.Current {
				agent = ">= 9"
			}
			pod.Spec.HostUsers = new(false)
			in.Layout = Layout(pod, &in.Node)
			result, err = Job(pod, in)
			if c.withUsers != "" {
				if _, ok := errors.AsType[*RejectedError](err); !ok || !strings.Contains(err.Error(), c.withUsers) {
					t.Errorf("with hostUsers false: got %v, want a rejection with %q", err, c.withUsers)
				}
				return
			} else if err != nil {
				t.Fatal(err)
			}
			constraints := map[string]string{}
			for _, k := range result.Job.Constraints {
				constraints[k.LTarget] = k.RTarget
			}
			if constraints["${meta."+podns.UsersMeta+"}"] != podns.UsersReady || constraints["${meta."+AgentMeta+"}"] != agent ||
				result.Files.Containers[0].Namespaces != podns.Users {
				t.Errorf("got the constraints %v and the inputs %+v, want a user namespace on a current client", constraints,
					result.Files.Containers[0])
			}
		})
	}
}

func TestUserNamespaceRejections(t *testing.T) {
	for spec, field := range map[string]string{
		"hostUsers: false, securityContext: {runAsUser: 65536}":                     "runAsUser",
		"hostUsers: false, securityContext: {runAsUser: 1, runAsGroup: 65536}":      "runAsGroup",
		"hostUsers: false, securityContext: {fsGroup: 65536}":                       "fsGroup",
		"hostUsers: false, securityContext: {supplementalGroups: [1, 70000]}":       "supplementalGroups",
		"containers: [{name: c, image: i, securityContext: {procMount: Unmasked}}]": "procMount",
	} {
		_, err := Job(podNetworkInputs(t, spec, nil))
		if r, ok := errors.AsType[*RejectedError](err); !ok || len(r.Rejections) != 1 || !strings.HasSuffix(r.Rejections[0].Field, field) {
			t.Errorf("%s: got %v, want a rejection of %s", spec, err, field)
		}
	}
}

// The job's layout decides for a later container, and not the configuration by then.
func TestDebugContainerFollowsLayout(t *testing.T) {
	pod, in := podNetworkInputs(t, "ephemeralContainers: [{name: debug, image: i}]", nil)
	in.Node.Network = NetworkBridge
	for layout, want := range map[int]string{LayoutInputs: "container:nomad_init_a", layoutNamespaces: "none"} {
		in.Layout = layout
		result, err := EphemeralJob(pod, "debug", &api.Allocation{ID: "a"}, in)
		if err != nil {
			t.Fatal(err)
		}
		task := result.Job.TaskGroups[0].Tasks[0]
		if joins := strings.Contains(task.Env[runtimespec.Variable], `"namespaces"`); task.Config["network_mode"] != want || joins != (want == "none") {
			t.Errorf("layout %d: got %v and %s, want the network %s", layout, task.Config, task.Env[runtimespec.Variable], want)
		}
	}
}
