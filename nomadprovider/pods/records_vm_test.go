package pods

import (
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// A VM with a command succeeds only if the guest has reported exit code 0, also with an agent of an earlier release.
func TestVMResult(t *testing.T) {
	ended := func(report string) agentapi.Run {
		return withEnd(history(noCode), func(e *podruns.End) { e.Message = report })
	}
	const success, unknown = "Succeeded, web #0: Completed 0 web; -", "Failed, web #0: Error 137 web; -"
	for name, tc := range map[string]struct {
		args []string
		run  agentapi.Run
		qemu int
		want string
	}{
		"no command":             {nil, ended(""), 0, success},
		"success":                {[]string{"work"}, ended("0\n"), 0, success},
		"no report":              {[]string{"work"}, ended(""), 0, unknown},
		"half a report":          {[]string{"work"}, ended("0"), 0, unknown},
		"the agent is down":      {[]string{"work"}, history(stillRuns), 0, unknown},
		"failure, then shutdown": {[]string{"work"}, ended("6\n"), 0, "Failed, web #0: Error 6 web; -"},
		"failure, then kill":     {[]string{"work"}, ended("6\n"), 137, "Failed, web #0: Error 6 web; -"},
	} {
		for _, policy := range []corev1.RestartPolicy{corev1.RestartPolicyNever, corev1.RestartPolicyOnFailure} {
			t.Run(name+"/"+string(policy), func(t *testing.T) {
				r := newFixture(t)
				pod := r.pod(func(p *corev1.Pod) {
					c := &p.Spec.Containers[0]
					p.Spec.RuntimeClassName, p.Spec.RestartPolicy, c.Command, c.Args = new("nomad-vm"), policy, nil, tc.args
				})
				r.runs["web-a1"] = tc.run
				e := entry(api.AllocClientStatusComplete, tasks{
					"web": {State: "dead", StartedAt: epoch, Events: []*api.TaskEvent{terminated(tc.qemu, after(5))}},
				})
				for range 2 {
					r.mustSync(pod, e)
					r.clock.Step(pass.AgentTimeout)
				}
				if got := summary(r.read(pod)); got != tc.want {
					t.Errorf("got  %s\nwant %s", got, tc.want)
				}
			})
		}
	}
}
