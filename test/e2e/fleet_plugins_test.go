package e2e

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// testEndedPlugins offers a pod the process IDs of the plugins of a replaced agent and of an ended VM, as the kernel
// does when the IDs wrap around. A restart of Nomad must kill none of the pod's processes.
func (f fleet) testEndedPlugins(t *testing.T, ns string) {
	m := f.Machines()[0]
	onMachine := func(script string) string {
		out, err := m.Command(t.Context(), "sh", "-c", script).Output()
		must(t, err)
		return strings.TrimSpace(string(out))
	}
	p := f.run(t, ns, pod("p", obedient, onClient(m.Name)))
	vm := vmPod("vm", onClient(m.Name), restart(corev1.RestartPolicyNever))
	vm.Spec.Containers[0].ReadinessProbe = nil
	vm.Spec.Containers[0].Command = []string{"echo", "last words"}
	vm = create(t, f.kube, ns, vm)
	var plugins []string
	eventually(t, time.Minute, "the agent and the VM have two plugins each", func() error {
		if plugins = strings.Fields(onMachine(`pgrep -f '^[^ ]*nomad (executor|logmon)'`)); len(plugins) != 4 {
			return fmt.Errorf("got %v", plugins)
		}
		return nil
	})
	await(t, f.kube, vm, 2*time.Minute, "succeeded", phase(corev1.PodSucceeded))

	inAgents := &api.QueryOptions{Namespace: agentapi.Namespace}
	agents, _, err := f.nomad.Jobs().Allocations(agentapi.Job, false, inAgents)
	must(t, err)
	for _, a := range agents {
		if a.NodeName == m.Name && a.ClientStatus == api.AllocClientStatusRunning {
			_, err := f.nomad.Allocations().Stop(&api.Allocation{ID: a.ID}, inAgents)
			must(t, err)
		}
	}
	eventually(t, time.Minute, "the next agent holds the IDs", func() error {
		if states := onMachine("ps -o stat= -p " + strings.Join(plugins, ",") + "; true"); strings.Count(states, "Z") < 4 {
			return errors.New("the states are " + states)
		}
		return nil
	})
	const count, lastPID = "pgrep -cf '^sleep 9999$'; true", "/proc/sys/kernel/ns_last_pid"
	last := onMachine("cat " + lastPID)
	for _, id := range plugins {
		// Other programs take IDs, too. So the pod fills a whole range.
		onMachine(fmt.Sprintf("echo $((%s > 40 ? %[1]s - 40 : 1)) >%s", id, lastPID))
		shell(t, f.Cluster, "kubectl -n "+ns+" exec "+p.Name+
			" -- sh -c 'for i in $(seq 60); do sleep 9999 >/dev/null 2>&1 & done'")
	}
	onMachine("echo $((" + last + " + 1000)) >" + lastPID)
	want := fmt.Sprint(60 * len(plugins))
	eventually(t, time.Minute, "the processes run", func() error {
		if got := onMachine(count); got != want {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})

	must(t, f.Stop(t.Context(), m.Nomad()))
	f.start(t, m.Nomad()) // Nomad restores its allocations before it serves its API
	if got := onMachine(count); got != want {
		t.Errorf("after the restart of Nomad, the pod has %s of its %s processes", got, want)
	}
	eventually(t, time.Minute, "the ended VM still has its log", func() error {
		out, err := f.kube.CoreV1().Pods(ns).GetLogs(vm.Name, &corev1.PodLogOptions{}).DoRaw(t.Context())
		if err == nil && !strings.Contains(string(out), "last words") {
			err = fmt.Errorf("got %q", out)
		}
		return err
	})
}
