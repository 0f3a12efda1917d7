package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
)

func (f clientNodes) expectDoctor(t *testing.T, want string) {
	t.Helper()
	out, _ := runNomadKubelet(t, "doctor", "--config", f.ConfigFile()) // other checks may fail
	if !regexp.MustCompile(want).MatchString(out) {
		t.Errorf("want %s in:\n%s", want, out)
	}
}

// testNomadPriority needs the Node of the pool. It also covers the architecture there, which saves a restart.
func (f clientNodes) testNomadPriority(t *testing.T, ns string) {
	preempt := func(on bool) {
		now, _, err := f.nomad.Operator().SchedulerGetConfiguration(nil)
		must(t, err)
		now.SchedulerConfig.PreemptionConfig = api.PreemptionConfig{ServiceSchedulerEnabled: on, BatchSchedulerEnabled: on}
		_, _, err = f.nomad.Operator().SchedulerSetConfiguration(now.SchedulerConfig, nil)
		must(t, err)
	}
	restartWith := func(priority intstr.IntOrString) {
		f.restartWith(t, func(c *config.Config) {
			vn := &c.VirtualNodes[0]
			c.NomadPriority, vn.NodePerClient, vn.ClientMeta = &priority, false, nil
			vn.Labels = map[string]string{corev1.LabelArchStable: "arm64"}
		})
	}
	preempt(true)
	f.expectDoctor(t, `warn +nomadPriority +is not set.*\n.*can evict your Nomad jobs`)
	preempt(false)
	restartWith(intstr.FromString(config.SafePriority))

	// The label stands in for a majority of clients with arm64. The others must not get the pod.
	arm := create(t, f.kube, ns, pod("arm", "", mock, func(p *corev1.Pod) {
		p.Spec.NodeSelector[corev1.LabelArchStable] = "arm64"
	}))
	await(t, f.kube, arm, time.Minute, "unplaced", unplaced)
	awaitEventWith(t, f.kube, arm, "FailedPlacement", "${attr.cpu.arch} = arm64")

	critical := func(p *corev1.Pod) { p.Spec.PriorityClassName = "system-node-critical" }
	probes := 0
	hasPriority := func(want int) error {
		probes++
		p := f.run(t, ns, pod(fmt.Sprint("probe", probes), "", mock, critical, onClient("client-2")))
		job, _, err := f.nomad.Jobs().Info(jobID(f.Cluster, p), nil)
		if remove(t, f.kube, p, nil); err == nil && *job.Priority != want {
			return fmt.Errorf("got the priority %d, want %d", *job.Priority, want)
		}
		return err
	}
	must(t, hasPriority(50))
	preempt(true)
	defer preempt(false)
	small := f.run(t, ns, pod("small", obedient, critical, onClient("client-1"), func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("32Mi")}
	}))
	eventually(t, time.Minute, "new jobs follow Nomad's setting", func() error { return hasPriority(10) })

	client, _, err := f.nomad.Nodes().Info(f.clientID(t, "client-1"), nil)
	must(t, err)
	halfMB := int(client.NodeResources.Memory.MemoryMB/2 + 1)
	job := api.NewBatchJob("lowest", "lowest", "global", 1).AddDatacenter("*").
		Constrain(api.NewConstraint("${node.unique.id}", "=", client.ID)).
		AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(api.NewTask("t", "mock_driver").SetConfig("run_for", "1h").
			Require(&api.Resources{CPU: new(10), MemoryMB: &halfMB})))
	_, _, err = f.nomad.Jobs().Register(job, nil)
	must(t, err)
	jobIs := func(want string) error {
		list, _, err := f.nomad.Jobs().Allocations(*job.ID, true, nil)
		if err == nil && (len(list) != 1 || list[0].DesiredStatus != want) {
			return errors.New("the user's job has the allocations " + toJSON(t, list))
		}
		return err
	}
	eventually(t, time.Minute, "the job is placed", func() error { return jobIs(api.AllocDesiredStatusRun) })

	half := fmt.Sprint(halfMB, "Mi")
	large := func(name string, policy corev1.RestartPolicy) *corev1.Pod {
		return create(t, f.kube, ns, pod(name, "", mock, critical, onClient("client-1"), restart(policy), func(p *corev1.Pod) {
			p.Spec.NodeName = small.Spec.NodeName
			p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(half)}
		}))
	}
	for _, p := range []*corev1.Pod{large("service", corev1.RestartPolicyAlways), large("batch", corev1.RestartPolicyNever)} {
		await(t, f.kube, p, time.Minute, "unplaced", unplaced)
	}
	f.kubectl(t, "-n", ns, "delete", "pod", "service", "batch", "arm")
	f.kubectl(t, "-n", ns, "debug", small.Name, "--image="+image, "--profile=baseline", "--", "true")
	f.kubectl(t, "-n", ns, "patch", "pod", small.Name, "--subresource=resize",
		`-p={"spec": {"containers": [{"name": "c", "resources": {"requests": {"memory": "`+half+`"}}}]}}`)
	eventually(t, time.Minute, "the further jobs of a pod have that priority, too", func() error {
		jobs, _, err := f.nomad.Jobs().List(&api.QueryOptions{Filter: `Priority == 10 and Name contains "/small/"`})
		if err == nil && len(jobs) != 2 {
			return errors.New(toJSON(t, jobs))
		}
		return err
	})
	f.kubectl(t, "-n", ns, "delete", "pod", small.Name)
	must(t, jobIs(api.AllocDesiredStatusRun))

	// The operator allows it, with the lowest priority that evicts anything.
	restartWith(intstr.FromInt(11))
	await(t, f.kube, large("allowed", corev1.RestartPolicyAlways), time.Minute, "ready", ready)
	must(t, jobIs(api.AllocDesiredStatusEvict))
	_, _, err = f.nomad.Jobs().Deregister(*job.ID, true, nil)
	must(t, err)
	f.kubectl(t, "-n", ns, "delete", "pods", "--all")
}
