package pods

import (
	"slices"
	"testing"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
)

// The job of a VM that the agent holds back is replaced once, also if the client deletes the record first.
func TestNewJobForMachineType(t *testing.T) {
	const name = "pc-i440fx-7.2"
	r := newFixture(t)
	pod := r.pod(func(p *corev1.Pod) { p.Spec.RuntimeClassName = new("nomad-vm") })
	r.behind, r.runs["web-a1"] = true, agentapi.Run{Run: podruns.Run{Sleeper: "1", MachineType: name}}
	e := entry(api.AllocClientStatusRunning, tasks{"web": running(0, epoch)})
	for range 2 {
		p := r.newPass(r.read(pod), e, true)
		if pass.Decide(p).Step != pass.Withdraw {
			t.Fatalf("the job stays, with the records %v", r.runs)
		}
		r.must(r.act(ctx, p, pass.Decide(p), nil))
		clear(r.runs)
	}
	r.wantEvent("Normal " + pass.ReasonMachineType)
	r.wantNoEvent()
	if e.Job.CreateIndex++; pass.Decide(r.newPass(r.read(pod), e, true)).Step != pass.Run {
		t.Error("the next job is replaced, too")
	}
	result, _, err := r.starter.translate(ctx, r.unregistered(pod))
	r.must(0, err)
	args := result.Job.TaskGroups[0].Tasks[0].Config["args"].([]string)
	if !slices.Equal(args[len(args)-2:], []string{"-machine", name}) ||
		!slices.ContainsFunc(result.Job.Constraints, func(c *api.Constraint) bool { return c.RTarget == ">= 7.2" }) {
		t.Errorf("the next job has the arguments %q, or lacks the constraint on qemu", args)
	}
}
