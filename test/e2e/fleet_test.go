package e2e

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	podsPerClient = 5
	// obedient is a script that exits with 0 at SIGTERM.
	obedient = "trap 'exit 0' TERM; sleep 1d & wait"
)

// fleet is a cluster with three real Nomad clients and three servers.
type fleet struct{ *testCluster }

// newFleet starts a fleet. program is the path of nomad-kubelet, or empty for the one in bin.
func newFleet(t *testing.T, program string) fleet {
	f := fleet{newTestCluster(t, func(o *devcluster.Options) {
		port := devcluster.LayoutOf(o.PortBase).Ports.NomadHTTP
		server := func(i int) string { return fmt.Sprintf("127.0.0.%d:%d", i, port) }
		address := balance(t, server(1), server(2), server(3))
		o.Clients, o.Servers, o.NoDocker, o.NomadKubelet, o.VMImage = 3, 3, false, program, !*sharedCluster
		o.ClientDisks = true
		// By default, a new leader waits five minutes before it misses a client.
		o.ExtraNomadHCL = "server {\n min_heartbeat_ttl = \"2s\"\n failover_heartbeat_ttl = \"20s\"\n}"
		o.Configure = func(c *config.Config) {
			allowDiaries(c)
			c.Nomad.Address, c.VirtualNodes[0].HostAccess.HostPorts = address, true
			if program != "" {
				dropNewerKeys(t, c)
			} else {
				storagelab.Allow(c)
			}
			c.VirtualNodes[0].PodsPerClient = podsPerClient
			// With a fixed accelerator, nomad-kubelet starts no VM to test KVM.
			c.VirtualNodes[0].Runtimes["nomad-vm"] = translate.Runtime{
				Driver: translate.DriverQemu, Config: map[string]any{"accelerator": "tcg"},
			}
			c.VirtualNodes[0].Runtimes[tapClass] = translate.Runtime{
				Driver: translate.DriverQemu, Config: map[string]any{"accelerator": "tcg", "network": "tap"},
			}
		}
		if *fleetPodNetwork {
			usePodNetwork(o)
		}
	})}
	if *fleetPodNetwork {
		f.writePodNetwork(t)
	}
	return f
}

// The pods of the first release keep running through an upgrade, and are replaced if their client is lost.
//
//test:lane upgrade-from
func TestFleetUpgrade(t *testing.T) {
	released := releasedProgram(t)
	program := filepath.Join(t.TempDir(), "nomad-kubelet")
	must(t, os.Symlink(released, program))
	f := newFleet(t, program)
	ns := namespace(t, f.kube)
	defer f.describeIfFailed(t, ns)
	f.loseClient(t, ns, func() {
		must(t, f.Stop(t.Context(), devcluster.NomadKubelet))
		must(t, errors.Join(os.Remove(program), os.Symlink(filepath.Join(binDir(), "nomad-kubelet"), program)))
		f.start(t, devcluster.NomadKubelet)
	})
}

// TestFleet checks that Nomad clients behave like Kubernetes nodes. Each step leaves all clients ready and empty.
// E2E_FLEET_ROUNDS repeats the last step.
//
//test:lane e2e-fleet
func TestFleet(t *testing.T) {
	t.Parallel()
	f := newFleet(t, "")
	type step struct {
		name string
		run  func(*testing.T, string)
	}
	chaos := slices.Repeat([]step{{"chaos", f.testChaos}}, int(envNumber(t, "E2E_FLEET_ROUNDS", 1)))
	for _, step := range append([]step{
		{"ended plugins", f.testEndedPlugins},
		{"spread", f.testSpread}, {"pods per client", f.testPodsPerClient}, {"drain", f.testDrain},
		{"return of a full client", f.testReturnOfFullClient}, {"power cut", f.testPowerCut},
		{"late Docker", f.testLateDocker}, {"crash during a start", f.testCrashDuringStart},
		{"lost client", f.testLostClient}, {"client declared gone", f.testGone}, {"restarts", f.testRestarts},
		{"systemd-resolved", f.testResolved}, {"lost state", f.testLostState}, {"early deletions", f.testEarlyDeletions},
	}, chaos...) {
		if !t.Run(step.name, func(t *testing.T) {
			ns := namespace(t, f.kube)
			defer f.describeIfFailed(t, ns)
			step.run(t, ns)
		}) {
			return
		}
		f.awaitEmpty(t, time.Minute)
	}
}

func (f fleet) awaitEmpty(t *testing.T, limit time.Duration) {
	t.Helper()
	eventually(t, limit, "all pods and their jobs are gone", func() error {
		jobs, _, err := f.nomad.Jobs().PrefixList("k8s-")
		if pods := f.pods(t, "", ""); len(jobs)+len(pods) > 0 {
			return fmt.Errorf("%d jobs and %d pods are left%s", len(jobs), len(pods), f.describeJobs(jobs))
		}
		if left := f.namespaces(); len(left) > 0 {
			return fmt.Errorf("namespaces are left: %s", left)
		}
		return err
	})
}

// testEarlyDeletions deletes pods by force at random moments of their start.
func (f fleet) testEarlyDeletions(t *testing.T, ns string) {
	r := newRand(t)
	for i := range envNumber(t, "E2E_FLEET_DELETIONS", 15) {
		p := create(t, f.kube, ns, pod(fmt.Sprint("p", i), obedient, restart(corev1.RestartPolicyAlways)))
		time.Sleep(time.Duration(r.Int64N(int64(20*time.Millisecond) << r.IntN(8))))
		remove(t, f.kube, p, new(int64(0)))
	}
}

func (f fleet) describeIfFailed(t *testing.T, ns string) {
	if !t.Failed() {
		return
	}
	for _, p := range f.pods(t, ns, "") {
		t.Logf("pod %s on %s: %s%s", p.Name, clientOf(&p), describe(&p), f.describeAllocations(jobID(f.Cluster, &p)))
	}
}

func (f fleet) describeJobs(jobs []*api.JobListStub) (text string) {
	for _, j := range jobs {
		text += fmt.Sprintf("\njob %s of pod %s: %s, stopped: %t, submitted at %s, indexes %d to %d%s", j.ID, j.Name,
			j.Status, j.Stop, timeOfDay(j.SubmitTime), j.CreateIndex, j.ModifyIndex, f.describeAllocations(j.ID))
	}
	return text
}

func (f fleet) describeAllocations(job string) (text string) {
	allocs, _, err := f.nomad.Jobs().Allocations(job, true, nil)
	if err != nil {
		return "\n  " + err.Error()
	}
	for _, a := range allocs {
		text += fmt.Sprintf("\n  allocation %s on %s: %s, desired %s (%s), indexes %d to %d", a.ID, a.NodeName,
			a.ClientStatus, a.DesiredStatus, a.DesiredDescription, a.CreateIndex, a.ModifyIndex)
		for task, state := range a.TaskStates {
			for _, e := range state.Events {
				text += fmt.Sprintf("\n    %s task %s: %s: %s", timeOfDay(e.Time), task, e.Type, e.DisplayMessage)
			}
		}
	}
	return text
}

func timeOfDay(unixNano int64) string { return time.Unix(0, unixNano).Format(time.TimeOnly) }

// onClient makes a pod run on a client.
func onClient(name string) option {
	return func(p *corev1.Pod) {
		metav1.SetMetaDataAnnotation(&p.ObjectMeta, translate.AnnotationConstraints,
			`[{attribute: "${node.unique.name}", value: `+name+"}]")
	}
}

// nearClient makes a pod run on a client if that is possible.
func nearClient(name string) option {
	return func(p *corev1.Pod) {
		p.Annotations = map[string]string{
			translate.AnnotationAffinities: `[{attribute: "${node.unique.name}", operator: "!=", value: ` + name +
				", weight: -100}]",
		}
	}
}

func clientOf(p *corev1.Pod) string { return p.Annotations[translate.AnnotationClient] }

func (f fleet) clientID(t *testing.T, name string) string {
	t.Helper()
	nodes, _, err := f.nomad.Nodes().List(nil)
	must(t, err)
	return nodes[slices.IndexFunc(nodes, func(n *api.NodeListStub) bool { return n.Name == name })].ID
}

// pods returns the pods with a value of the label app, or all pods.
func (f fleet) pods(t *testing.T, ns, app string) []corev1.Pod {
	t.Helper()
	if app != "" {
		app = "app=" + app
	}
	list, err := f.kube.CoreV1().Pods(ns).List(t.Context(), metav1.ListOptions{LabelSelector: app})
	must(t, err)
	return list.Items
}

// workloadOf returns the selector and the template of a workload whose pods have the label app.
func workloadOf(app string, opts ...option) (*metav1.LabelSelector, corev1.PodTemplateSpec) {
	p := pod("", obedient, append([]option{restart(corev1.RestartPolicyAlways)}, opts...)...)
	p.Labels = map[string]string{"app": app}
	return &metav1.LabelSelector{MatchLabels: p.Labels}, corev1.PodTemplateSpec{ObjectMeta: p.ObjectMeta, Spec: p.Spec}
}

func (f fleet) deploy(t *testing.T, ns, app string, replicas int32, opts ...option) {
	t.Helper()
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: app}, Spec: appsv1.DeploymentSpec{Replicas: &replicas}}
	d.Spec.Selector, d.Spec.Template = workloadOf(app, opts...)
	_, err := f.kube.AppsV1().Deployments(ns).Create(t.Context(), d, metav1.CreateOptions{})
	must(t, err)
}

// awaitReady waits until n pods of an app are ready and not terminating. It returns their number for each client.
func (f fleet) awaitReady(t *testing.T, ns, app string, n int) (byClient map[string]int) {
	t.Helper()
	eventually(t, 90*time.Second, fmt.Sprintf("%d pods of %s are ready", n, app), func() error {
		byClient = map[string]int{}
		total, others := 0, ""
		for _, p := range f.pods(t, ns, app) {
			if ready(&p) && p.DeletionTimestamp == nil {
				byClient[clientOf(&p)]++
				total++
			} else {
				others += p.Name + ": " + describe(&p)
			}
		}
		if total != n {
			return fmt.Errorf("got %v, and:\n%s", byClient, others)
		}
		return nil
	})
	return byClient
}

func (f fleet) run(t *testing.T, ns string, p *corev1.Pod) *corev1.Pod {
	t.Helper()
	return await(t, f.kube, create(t, f.kube, ns, p), time.Minute, "ready", ready)
}

func (f fleet) testSpread(t *testing.T, ns string) {
	f.deploy(t, ns, "six", 6, mock)
	want := map[string]int{"client-1": 2, "client-2": 2, "client-3": 2}
	if got := f.awaitReady(t, ns, "six", 6); !maps.Equal(got, want) {
		t.Errorf("got %v, want 2 replicas on each client", got)
	}
	// A new leader must count the existing pods. client-2 is the only client of dc2, and has the most pods.
	f.run(t, ns, pod("extra", "", mock, onClient("client-2")))
	f.kill(t, devcluster.NomadKubelet)
	f.start(t, devcluster.NomadKubelet)
	f.deploy(t, ns, "two", 2, mock)
	if got := f.awaitReady(t, ns, "two", 2); got["client-2"] != 1 {
		t.Errorf("got %v, want one replica in each datacenter", got)
	}
	// This pod avoids the two clients of those replicas, although the third one has no fewer pods.
	taken := f.awaitReady(t, ns, "two", 2)
	free := slices.DeleteFunc([]string{"client-1", "client-3"}, func(c string) bool { return taken[c] > 0 })[0]
	f.run(t, ns, pod("filler-1", "", mock, onClient(free)))
	f.run(t, ns, pod("filler-2", "", mock, onClient(free)))
	selector, _ := workloadOf("two")
	shy := f.run(t, ns, pod("shy", "", mock, func(p *corev1.Pod) {
		p.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{
			PreferredDuringSchedulingIgnoredDuringExecution: []corev1.WeightedPodAffinityTerm{{
				Weight: 1, PodAffinityTerm: corev1.PodAffinityTerm{TopologyKey: corev1.LabelHostname, LabelSelector: selector},
			}},
		}}
	}))
	if clientOf(shy) != free {
		t.Errorf("the pod with anti-affinity is on %s, want %s", clientOf(shy), free)
	}
}

func (f fleet) testPodsPerClient(t *testing.T, ns string) {
	// These pods arrive at once, and only Nomad knows that they all need the same client.
	f.deploy(t, ns, "many", podsPerClient+2, mock, onClient("client-1"))
	eventually(t, time.Minute, "the client is full, and two pods wait", func() error {
		running, waiting := 0, 0
		for _, p := range f.pods(t, ns, "many") {
			switch {
			case ready(&p):
				running++
			case conditionOf(&p, translate.ConditionPlaced).Status == corev1.ConditionFalse:
				waiting++
			case p.Status.Phase != corev1.PodFailed || p.Status.Reason != "OutOfpods":
				return errors.New(describe(&p))
			}
		}
		if running != podsPerClient || waiting != 2 {
			return fmt.Errorf("%d pods run, and %d wait", running, waiting)
		}
		return nil
	})
	late := await(t, f.kube, create(t, f.kube, ns, pod("late", "", mock, onClient("client-1"))), time.Minute, "unplaced",
		func(p *corev1.Pod) bool {
			return conditionOf(p, translate.ConditionPlaced).Status == corev1.ConditionFalse
		})
	// Delete the waiting replicas first, so that only this pod can take the room.
	scale, err := f.kube.AppsV1().Deployments(ns).GetScale(t.Context(), "many", metav1.GetOptions{})
	must(t, err)
	scale.ResourceVersion, scale.Spec.Replicas = "", podsPerClient-1
	_, err = f.kube.AppsV1().Deployments(ns).UpdateScale(t.Context(), "many", scale, metav1.UpdateOptions{})
	must(t, err)
	await(t, f.kube, late, time.Minute, "ready", ready)
}

// hasNetwork reports whether a pod's containers on a machine have more than a loopback device.
func hasNetwork(t *testing.T, m *devcluster.Machine, p *corev1.Pod) bool {
	out, _ := docker(t, m, "exec", "c-"+p.Annotations[translate.AnnotationAllocation], "ip", "address")
	return strings.Contains(out, "inet "+p.Status.PodIP+"/")
}
