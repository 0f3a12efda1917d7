package translate

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A copy from kubectl debug runs without what hostAccess lacks. Each other pod is still rejected for it.
func TestDebugCopy(t *testing.T) {
	type scene struct {
		spec *corev1.PodSpec
		meta *metav1.ObjectMeta
		node *NodeProfile
	}
	add := func(s scene, name corev1.Capability) {
		caps := s.spec.Containers[0].SecurityContext.Capabilities
		caps.Add = append(caps.Add, name)
	}
	for name, tc := range map[string]struct {
		change         func(scene)
		rejected       string
		traces, shares bool
	}{
		"default":    {change: func(scene) {}, shares: true},
		"not shared": {change: func(s scene) { s.spec.ShareProcessNamespace = new(false) }},
		"allowed": {
			change: func(s scene) { s.node.HostAccess.Capabilities = []string{ptrace} }, traces: true, shares: true,
		},
		"host network": {change: func(s scene) { s.node.Network = NetworkHost }},
		"sandbox":      {change: func(s scene) { s.node.Runtimes[""] = Runtime{Driver: DriverDocker, Sandbox: true} }},
		"no copy":      {change: func(s scene) { s.spec.ShareProcessNamespace = nil }, rejected: "SYS_PTRACE is not allowed"},
		"workload": {
			change:   func(s scene) { s.meta.OwnerReferences = []metav1.OwnerReference{{Kind: "Job"}} },
			rejected: "SYS_PTRACE is not allowed",
		},
		"netadmin": {change: func(s scene) { add(s, "NET_ADMIN") }, rejected: "NET_ADMIN is not allowed"},
		"all":      {change: func(s scene) { add(s, "ALL") }, rejected: "ALL is not allowed"},
		"sysadmin": {
			change:   func(s scene) { s.spec.Containers[0].SecurityContext.Privileged = new(true) },
			rejected: "hostAccess.privileged",
		},
		"host PID": {change: func(s scene) { s.spec.HostPID = true }, rejected: "hostAccess.hostPID"},
	} {
		t.Run(name, func(t *testing.T) {
			in := testInputs()
			pod := podWith(func(p *corev1.Pod, c *corev1.Container) {
				p.Spec.ShareProcessNamespace = new(true)
				c.SecurityContext = &corev1.SecurityContext{Capabilities: &corev1.Capabilities{Add: []corev1.Capability{ptrace}}}
				tc.change(scene{&p.Spec, &p.ObjectMeta, &in.Node})
			})
			res, err := Job(pod, in)
			if err != nil || tc.rejected != "" {
				if tc.rejected == "" || !strings.Contains(fmt.Sprint(err), tc.rejected) {
					t.Errorf("got the error %v, want %q", err, tc.rejected)
				}
				return
			}
			traces := res.Job.TaskGroups[0].Tasks[0].Config["cap_add"] != nil
			noted := slices.ContainsFunc(res.Notes, func(n Note) bool { return strings.Contains(n.Message, "without SYS_PTRACE") })
			if shares := res.Files.Containers[0].SharePID; traces != tc.traces || noted == traces || shares != tc.shares {
				t.Errorf("has the capability: %t, shares processes: %t, notes: %v", traces, shares, res.Notes)
			}
		})
	}
}
