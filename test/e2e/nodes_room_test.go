package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/speed"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// crowd runs the user's Nomad jobs beside the pods of a namespace.
type crowd struct {
	clientNodes
	t  *testing.T
	ns string
}

// newCrowd waits until the earlier pods have given their room back.
func (f clientNodes) newCrowd(t *testing.T, ns string) crowd {
	c := crowd{f, t, ns}
	_, err := f.nomad.Namespaces().Register(&api.Namespace{Name: "others"}, nil)
	must(t, err)
	testbed.MustKubectl(t, f.Cluster, "---\n{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: urgent}, value: 1000}\n---\n"+
		"{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: polite}, value: 900, preemptionPolicy: Never}",
		"apply", "-f", "-")
	c.until("only system jobs run", func() bool { return len(c.live(`Job.Type != "system"`)) == 0 })
	return c
}

func (c crowd) until(what string, done func() bool) {
	c.t.Helper()
	testbed.Await(c.t, time.Minute, what, done)
}

func (c crowd) live(filter string) []*api.AllocationListStub {
	list, _, err := c.nomad.Allocations().List(&api.QueryOptions{
		Namespace: "*", Params: map[string]string{"resources": "true"},
		Filter: `ClientStatus matches "pending|running" and ` + filter,
	})
	must(c.t, err)
	return list
}

func (c crowd) runs(job string) bool {
	return len(c.live(fmt.Sprintf("JobID matches %q", "^"+job))) > 0
}

func (c crowd) holds() bool { return c.runs("nomad-kubelet-hold-") }

// submit registers a batch job with the priority of a pod. It returns a function that removes it.
func (c crowd) submit(id, client string, mb int64) (stop func()) {
	job := api.NewBatchJob(id, id, "", 50).AddDatacenter("*").Constrain(api.NewConstraint("${node.unique.name}", "=", client)).
		AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(api.NewTask("t", "mock_driver").SetConfig("run_for", "1h").
			Require(&api.Resources{CPU: new(10), MemoryMB: new(int(mb))})))
	job.Namespace, job.Region = new("others"), nil
	_, _, err := c.nomad.Jobs().Register(job, nil)
	must(c.t, err)
	stop = func() { _, _, _ = c.nomad.Jobs().Deregister(id, true, &api.WriteOptions{Namespace: "others"}) }
	c.t.Cleanup(stop)
	return stop
}

// fill leaves a client some memory.
func (c crowd) fill(id, client string, leftMB int64) (stop func()) {
	node, _, err := c.nomad.Nodes().Info(c.clientID(c.t, client), nil)
	must(c.t, err)
	free := node.NodeResources.Memory.MemoryMB - int64(node.ReservedResources.Memory.MemoryMB)
	for _, a := range c.live(fmt.Sprintf("NodeID == %q", node.ID)) {
		for _, task := range a.AllocatedResources.Tasks {
			free -= task.Memory.MemoryMB
		}
	}
	stop = c.submit(id, client, free-leftMB)
	c.until(id+" is placed", func() bool { return c.runs(id) })
	return stop
}

// wantWaiting returns when a scheduler has found no room for a pod.
func (c crowd) wantWaiting(p *corev1.Pod) *corev1.Pod {
	return await(c.t, c.kube, p, time.Minute, "waiting for room", func(p *corev1.Pod) bool {
		return p.Status.Phase == corev1.PodPending &&
			slices.ContainsFunc(p.Status.Conditions, func(k corev1.PodCondition) bool { return k.Reason == "Unschedulable" })
	})
}

func requestsMB(mb int64) option {
	return func(p *corev1.Pod) {
		p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"memory": *resource.NewQuantity(mb<<20, resource.BinarySI)}
	}
}

func withPriority(name string) option { return func(p *corev1.Pod) { p.Spec.PriorityClassName = name } }

func (f clientNodes) testOtherJobs(t *testing.T, ns string) {
	c, node := f.newCrowd(t, ns), f.nodes(t, 3)["client-1"]
	const leftMB = 600
	begin := time.Now()
	c.fill("big", "client-1", leftMB)
	f.awaitNode(t, node.Name, "offers only the rest of its memory", func(n *corev1.Node) bool {
		return n.Status.Allocatable.Memory().Value() == leftMB<<20 && n.Status.Allocatable.Pods().Value() == 4 &&
			n.Status.Capacity.Memory().Equal(*node.Status.Capacity.Memory())
	})
	speed.AtMost(t, "from a job to the Node's new offer", time.Since(begin), 3*time.Second)

	// kube-scheduler does not know that Nomad reserves memory for each container without a request.
	large := func(p *corev1.Pod) {
		for i := range leftMB / config.DefaultMemoryMB {
			p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: fmt.Sprint("c", i), Image: image})
		}
	}
	f.deploy(t, ns, "pinned", 1, mock, onNode(node), large)
	f.deploy(t, ns, "web", 1, mock, nearNode(node), large)
	if got := f.awaitReady(t, ns, "web", 1); got["client-1"] != 0 {
		t.Errorf("the pod is on %v", got)
	}

	// On a full client, pods without requests get no Node, and a smaller one still runs.
	stop := c.fill("rest", "client-1", 60)
	f.awaitNode(t, node.Name, "takes no pods", func(n *corev1.Node) bool { return n.Status.Allocatable.Pods().IsZero() })
	plain := c.wantWaiting(create(t, f.kube, ns, pod("plain", "", mock, onNode(node))))
	if plain.Spec.NodeName != "" {
		t.Error("a pod was bound to the full client")
	}
	f.run(t, ns, pod("small", "", mock, onNode(node), requestsMB(60)))
	stop()
	await(t, f.kube, plain, time.Minute, "ready", ready)
	moved := f.kubectl(t, "-n", ns, "get", "events", "--field-selector=reason=Rescheduled", "-o=jsonpath={..involvedObject.name}")
	if pinned := f.pods(t, ns, "pinned"); len(pinned) != 1 || !unplaced(&pinned[0]) || len(strings.Fields(moved)) != 1 ||
		!strings.HasPrefix(moved, "web-") {
		t.Errorf("want one pod that has moved, and one that waits. Moved: %s. Waiting: %s", moved, toJSON(t, pinned))
	}
}

func (f clientNodes) testRoomInPool(t *testing.T, ns string) {
	c := f.newCrowd(t, ns)
	db := c.preemptAndRoll(onClient("client-1"))

	// Without a successor, a drain ends the hold.
	f.kubectl(t, "-n", ns, "delete", "statefulsets,deployments", "--all")
	f.kubectl(t, "-n", ns, "delete", "pods", "--all")
	awaitGone(t, f.kube, db, time.Minute)
	if !c.holds() {
		t.Fatal("the room of the deleted pod is not held")
	}
	begin, id := time.Now(), f.clientID(t, "client-1")
	_, err := f.nomad.Nodes().UpdateDrain(id, &api.DrainSpec{Deadline: time.Hour, IgnoreSystemJobs: true}, false, nil)
	must(t, err)
	c.until("the hold has ended", func() bool { return !c.holds() })
	if time.Since(begin) > patient(4*time.Second) {
		t.Errorf("the hold has lasted %s into the drain", time.Since(begin))
	}
	_, err = f.nomad.Nodes().UpdateDrain(id, nil, true, nil)
	must(t, err)
}

func (f clientNodes) testRoomOnNodes(t *testing.T, ns string) {
	c, on := f.newCrowd(t, ns), onNode(f.nodes(t, 3)["client-1"])
	db := c.preemptAndRoll(on)

	f.kubectl(t, "-n", ns, "delete", "deployments", "--all")
	f.kubectl(t, "-n", ns, "delete", "statefulset", "db")
	awaitGone(t, f.kube, db, time.Minute)
	f.kill(t, devcluster.NomadKubelet)
	if !c.holds() {
		t.Error("the room of the deleted pod is not held")
	}
	begin := time.Now()
	c.until("the hold ends without nomad-kubelet", func() bool { return !c.holds() && c.runs("queued") })
	t.Log("the hold has ended after", time.Since(begin))
	f.start(t, devcluster.NomadKubelet)

	// Here, kube-scheduler preempts. Its victim is not enough for the container without a request.
	on = onNode(f.nodes(t, 3)["client-2"])
	f.run(t, ns, pod("low", "", mock, on, requestsMB(2500)))
	f.run(t, ns, pod("plain", "", mock, on))
	c.fill("second-filler", "client-2", 300)
	c.submit("second-queued", "client-2", 2000)
	f.awaitNode(t, f.nodes(t, 3)["client-2"].Name, "is almost full", func(n *corev1.Node) bool {
		return n.Status.Allocatable.Memory().Value() == 2800<<20
	})
	f.run(t, ns, pod("high", "", mock, on, requestsMB(2800), withPriority("urgent"), func(p *corev1.Pod) {
		p.Spec.Containers = append(p.Spec.Containers, corev1.Container{Name: "sidecar", Image: image})
	}))
}

// preemptAndRoll fills client-1 exactly, and lets a Nomad job wait for it. That job must get the room neither of a
// victim nor of the database, which it returns. Nor must the pods that wait.
func (c crowd) preemptAndRoll(on option) (db *corev1.Pod) {
	t, ns := c.t, c.ns
	c.statefulSet(t, ns, "db", 1, corev1.ReadWriteOnce, on, requestsMB(512), withPriority("polite"))
	c.deploy(t, ns, "web", 1, mock, on)
	victim := c.run(t, ns, pod("victim", "", mock, on, func(p *corev1.Pod) { p.Finalizers = []string{"example.com/keep"} }))
	c.deploy(t, ns, "protected", 1, mock, on) // as the youngest, it would go first
	c.budget(t, ns, "protected", 0)
	for _, app := range []string{"db", "web", "protected"} {
		c.awaitReady(t, ns, app, 1)
	}
	c.fill("filler", "client-1", 0)
	c.submit("queued", "client-1", 100)
	if node := victim.Spec.NodeName; node != "nomad" {
		c.awaitNode(t, node, "takes no pods", func(n *corev1.Node) bool { return n.Status.Allocatable.Pods().IsZero() })
	}
	preempted := func() string {
		return c.kubectl(t, "-n", ns, "get", "events", "--field-selector=reason=Preempted", "-o=jsonpath={..involvedObject.name}")
	}
	polite := c.wantWaiting(create(t, c.kube, ns, pod("polite", "", mock, on, withPriority("polite"))))
	huge := c.wantWaiting(create(t, c.kube, ns, pod("huge", "", mock, on, requestsMB(512+3*128+1), withPriority("urgent"))))
	time.Sleep(2 * time.Second) // for a wrong preemption
	remove(t, c.kube, huge, nil)
	awaitGone(t, c.kube, huge, time.Minute)
	if got := preempted(); got != "" {
		t.Fatalf("these pods have died for nothing: %s", got)
	}

	c.run(t, ns, pod("urgent", "", mock, on, requestsMB(250), withPriority("urgent")))
	await(t, c.kube, victim, time.Minute, "disrupted", func(p *corev1.Pod) bool {
		return slices.ContainsFunc(p.Status.Conditions, func(k corev1.PodCondition) bool {
			return k.Type == corev1.DisruptionTarget && k.Reason == corev1.PodReasonPreemptionByScheduler
		})
	})
	c.kubectl(t, "-n", ns, "patch", "pod", "victim", "--type=merge", `-p={"metadata": {"finalizers": null}}`)
	c.until("two pods have the event", func() bool { return len(strings.Fields(preempted())) == 2 })
	if got := preempted(); !strings.HasPrefix(got, "victim web-") {
		t.Errorf("got the victims %s", got)
	}

	for _, grace := range []*int64{nil, new(int64(0))} {
		db = &c.pods(t, ns, "db")[0]
		remove(t, c.kube, db, grace)
		c.awaitReady(t, ns, "db", 1)
	}
	c.until("the hold has ended", func() bool { return !c.holds() })
	if remove(t, c.kube, c.wantWaiting(polite), nil); c.runs("queued") {
		t.Error("the waiting job has got room")
	}
	return &c.pods(t, ns, "db")[0]
}
