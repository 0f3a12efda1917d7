package autoscale

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// leader is one term of a Scaler on a real Nomad. Its passes run only when the test asks for them.
type leader struct {
	*drainRig
	*Scaler
	// hasVolumes and agentErr are the answer of the agent.
	hasVolumes bool
	agentErr   error
}

type idlePool struct{ wholePool }

func (idlePool) Profile() translate.NodeProfile { return translate.NodeProfile{} }
func (idlePool) Template() *corev1.Node         { return &corev1.Node{} }

func volumeOn(client string) *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{}
	pv.Name, pv.Spec.NodeAffinity = "pv", localpv.Affinity(client, []string{"nomad"})
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{
		Driver: translate.CSIDriverHostVolume, VolumeAttributes: map[string]string{translate.AttributeClient: client},
	}
	return pv
}

// lead starts a term of cluster "a", whose etcd has the objects.
func (r *drainRig) lead(objects ...runtime.Object) *leader {
	return r.leadAs("a", &config.Autoscale{ScaleDownAfter: &metav1.Duration{}}, objects...)
}

func (r *drainRig) leadAs(cluster string, a *config.Autoscale, objects ...runtime.Object) *leader {
	l := &leader{drainRig: r}
	clients := nomadclients.New(r.agent.Client, hclog.NewNullLogger(), clock.RealClock{})
	go clients.Run(r.Context())
	r.await("the clients are known", clients.Synced)
	l.Scaler = New(Options{
		Kube: fake.NewClientset(objects...), Nomad: r.withoutDocker(), Cluster: cluster, Clients: clients,
		Pools: []Pool{{config.VirtualNode{Name: "nomad", Autoscale: a}, idlePool{}}}, OrphanGuard: 10 * time.Minute,
		OtherJobs: &nomadclients.OtherJobs{}, Fleet: fleet.New(clients, nil, clock.RealClock{}), Log: hclog.NewNullLogger(),
		HasVolumes: func(context.Context, string) (bool, error) { return l.hasVolumes, l.agentErr },
	})
	if l.Enabled() {
		l.objects.run(r.Context())
	}
	r.Cleanup(func() {
		for _, id := range r.jobs() {
			_, _, _ = r.agent.Client.Jobs().DeregisterOpts(id, &api.DeregisterOptions{NoShutdownDelay: true}, nil)
		}
	})
	return l
}

// withoutDocker returns a client whose jobs get the mock driver.
func (r *drainRig) withoutDocker() *api.Client {
	target, _ := url.Parse(r.agent.Address)
	server := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(p *httputil.ProxyRequest) {
		var request api.JobRegisterRequest
		hasJob := p.In.URL.Path == "/v1/jobs" || strings.HasSuffix(p.In.URL.Path, "/plan")
		if p.SetURL(target); !hasJob || p.In.Method == http.MethodGet ||
			json.NewDecoder(p.In.Body).Decode(&request) != nil {
			return
		}
		task := request.Job.TaskGroups[0].Tasks[0]
		task.Driver, task.Config = translate.DriverMock, map[string]any{"run_for": "1h"}
		body, _ := json.Marshal(request)
		p.Out.Body, p.Out.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	}})
	r.Cleanup(server.Close)
	c, err := api.NewClient(&api.Config{Address: server.URL})
	r.must(err)
	return c
}

func (r *drainRig) await(what string, done func() bool) {
	r.Helper()
	nomadtest.Eventually(r.T, time.Minute, what, done)
}

func (r *drainRig) jobs() (ids []string) {
	list, _, _ := r.agent.Client.Jobs().PrefixList(keeperPrefix)
	for _, j := range list {
		ids = append(ids, j.ID)
	}
	return ids
}

// monitor waits for a drain with the function that the Autoscaler and nomad node drain use. The result reports whether
// the wait is over. The Autoscaler then deletes the machine.
func (r *drainRig) monitor() (over func() bool) {
	ctx, cancel := context.WithCancel(r.Context())
	go func() {
		for range r.agent.Client.Nodes().MonitorDrain(ctx, r.client, 0, false) {
		}
		cancel()
	}()
	return func() bool { return ctx.Err() != nil }
}

func (l *leader) pass() {
	l.Helper()
	_, err := l.reconcileKeepers(l.Context())
	l.must(err)
}

func (l *leader) until(what string, done func() bool) {
	l.Helper()
	l.await(what, func() bool { l.pass(); return done() })
}

// never runs passes for longer than Nomad needs to end an allocation and to report that.
func (l *leader) never(what string, happened func() bool) {
	l.Helper()
	for begin := time.Now(); time.Since(begin) < 2*time.Second; time.Sleep(100 * time.Millisecond) {
		if l.pass(); happened() {
			l.Fatal(what)
		}
	}
}

// after runs a pass as if that much time had passed since the jobs were needed.
func (l *leader) after(d time.Duration) {
	l.pass()
	for _, k := range l.keepers.byClient {
		k.neededAt, k.askedAt = k.neededAt.Add(-d), k.askedAt.Add(-d)
	}
	l.pass()
}

func (l *leader) numbers() count {
	ctx := l.Context()
	c, _ := l.countPool(ctx, l.look(ctx, l.scaling[0], nil, time.Now()), map[types.UID]event{})
	return c
}

func (l *leader) pair() jobPair {
	all, err := l.listJobs(l.Context())
	l.must(err)
	return all[l.Cluster][l.client]
}

func (l *leader) protected() bool { return l.pair().placed() && !l.numbers().withheld }

func (l *leader) enable() {
	_, err := l.agent.Client.Nodes().ToggleEligibility(l.client, true, nil)
	l.must(err)
}

// The Autoscaler has chosen the client in a moment without a keeper. nomad-kubelet is down at first.
func TestGuardHoldsTheLastStep(t *testing.T) {
	r := newDrainRig(t)
	l := r.lead(volumeOn(r.client))
	l.until("the client is protected", l.protected)
	_, _, err := r.agent.Client.Jobs().Deregister(KeeperPrefix("a")+r.client, true, nil)
	r.must(err)
	r.await("only the guard runs", func() bool {
		list, _, err := r.agent.Client.Nodes().Allocations(r.client, nil)
		return err == nil && !slices.ContainsFunc(list, delaysDrain)
	})
	r.drain(&api.DrainSpec{})
	removed := r.monitor()
	r.await("Nomad has stopped the guard", func() bool { return len(l.pair().stopped) == 1 })
	l.until("the client has the mark", func() bool { return r.node().Meta[ChosenMeta] != "" })
	l.never("the Autoscaler removes the machine", removed)
	if c := l.numbers(); c.chosen != 1 {
		t.Errorf("got %+v", c)
	}

	// The operator restarts the Autoscaler, and follows the runbook.
	r.must(l.setMeta(t.Context(), r.client, map[string]*string{ChosenMeta: nil}))
	l.enable()
	l.until("the client is protected again", func() bool { return l.protected() && l.numbers().chosen == 0 })
}

// The Autoscaler goes on waiting when an operator cancels its drain. A later drain must not end that wait.
func TestGuardOutlastsCancelledDrain(t *testing.T) {
	r := newDrainRig(t)
	l := r.lead(volumeOn(r.client))
	l.until("the client is protected", l.protected)
	r.drain(&api.DrainSpec{})
	removed := r.monitor()
	_, err := r.agent.Client.Nodes().UpdateDrain(r.client, nil, true, nil)
	r.must(err)
	l.until("the client has the mark", func() bool { return r.node().Meta[ChosenMeta] != "" })

	r.drainer = "an operator"
	r.drain(&api.DrainSpec{Deadline: -1})
	l = r.lead(volumeOn(r.client))
	l.until("Nomad has stopped the guard", func() bool { return len(l.pair().stopped) == 1 })
	l.never("the Autoscaler removes the machine", removed)
}

func TestOperatorDrainsClientWithData(t *testing.T) {
	r := newDrainRig(t)
	r.drainer = "an operator"
	l := r.lead(volumeOn(r.client))
	l.until("the client is protected", l.protected)
	guard := l.pair().guard

	r.drain(&api.DrainSpec{Deadline: time.Hour, IgnoreSystemJobs: true})
	l.until("the drain has ended", func() bool { return r.node().DrainStrategy == nil })
	if p, c := l.pair(), l.numbers(); p.guard == nil || p.guard.ID != guard.ID || !c.withheld || c.exposed != 1 {
		t.Fatalf("after a drain with -ignore-system, the guard is %v, and the numbers are %+v", p.guard, c)
	}
	l.enable()
	l.until("the client is protected again", l.protected)

	after := &l.scaling[0].Config.Autoscale.ScaleDownAfter.Duration
	*after = time.Hour
	r.drain(&api.DrainSpec{Deadline: time.Hour})
	drained := r.monitor()
	l.until("Nomad has stopped the guard", func() bool { return len(l.pair().stopped) == 1 })
	l.never("the guard ends before Prometheus can know", drained)
	*after = 0
	l.until("nomad node drain returns", drained)

	// No agent has written its version, and no pass runs.
	l.enable()
	r.await("Nomad has placed both jobs", func() bool { return l.pair().placed() })
	if c := l.numbers(); !c.withheld {
		t.Errorf("before a pass has seen the jobs: got %+v", c)
	}
}

func TestAgentHasTheLastWordOnData(t *testing.T) {
	r := newDrainRig(t)
	l := r.lead()
	l.agentErr = errors.New("not connected")
	if l.pass(); !l.numbers().withheld {
		t.Error("the pool can shrink before the agent has answered")
	}
	l.agentErr = errors.ErrUnsupported
	if l.pass(); l.numbers().withheld {
		t.Error("an old agent keeps the pool from shrinking")
	}
	l.hasVolumes, l.agentErr = true, nil
	l.until("a volume without a PersistentVolume protects its client", l.protected)

	for _, err := range []error{errors.New("not connected"), errors.ErrUnsupported, nil} {
		l = r.lead()
		l.hasVolumes, l.agentErr = true, err
		if l.after(time.Hour); !l.protected() || l.numbers().wanted != 1 {
			t.Fatalf("with an empty etcd and the error %v: the jobs are %q, the numbers %+v", err, r.jobs(), l.numbers())
		}
	}
	l.hasVolumes = false
	if l.after(keeperGrace / 2); len(r.jobs()) != 2 {
		t.Fatalf("within the grace period, the jobs are %q", r.jobs())
	}
	guard := l.pair().guard
	l.after(keeperGrace)
	r.await("the guard has ended", func() bool { return len(r.jobs()) == 0 && r.ended(guard.ID) })
}

// Only the agent knows of the data, and the keeper cannot be placed. The stuck drain is all that protects the client.
func TestOverlookedDrainOfClientWithDataStays(t *testing.T) {
	r := newDrainRig(t)
	r.overlook()
	l := r.lead()
	changed := func() bool { d := r.node().DrainStrategy; return d == nil || d.Deadline != 0 }
	l.agentErr = errors.New("not connected")
	if l.pass(); changed() {
		t.Fatal("the drain is changed while the agent is silent")
	}
	l.hasVolumes, l.agentErr = true, nil
	l.until("the drain is reported", func() bool { return l.numbers().chosen == 1 })
	if changed() {
		t.Fatal("the drain of a client with volumes is changed")
	}
}

func TestForgottenClient(t *testing.T) {
	r := newDrainRig(t)
	const gone = "00000000-0000-0000-0000-000000000001"
	l := r.lead(volumeOn(gone))
	l.after(time.Hour)
	if c := l.numbers(); len(r.jobs()) != 2 || !c.withheld || c.exposed != 1 {
		t.Fatalf("the jobs are %q, the numbers %+v", r.jobs(), c)
	}

	l = r.lead()
	if l.after(2 * keeperGrace); len(r.jobs()) != 2 || !l.numbers().withheld {
		t.Fatalf("before orphanGuard has passed, the jobs are %q, the numbers %+v", r.jobs(), l.numbers())
	}
	if l.after(l.OrphanGuard); len(r.jobs()) != 0 || l.numbers().withheld {
		t.Fatalf("without a PersistentVolume, the jobs are %q, the numbers %+v", r.jobs(), l.numbers())
	}
}

// The guard is a system job, for which Nomad preempts by default.
func TestProtectionEvictsNoJob(t *testing.T) {
	r := newDrainRig(t)
	l, jobs := r.lead(), r.agent.Client.Jobs()
	l.scaling[0].Config.NomadPriority = new(intstr.FromString(config.SafePriority))
	c, _ := l.Clients.Client(r.client)
	filler := api.NewBatchJob("filler", "filler", "global", 1).AddDatacenter("*").AddTaskGroup(api.NewTaskGroup("g", 1).
		AddTask(api.NewTask("t", translate.DriverMock).SetConfig("run_for", "1h").
			Require(&api.Resources{CPU: new(10), MemoryMB: new(int(c.MemoryMB - c.ReservedMemoryMB - 15))})))
	_, _, err := jobs.Register(filler, nil)
	r.must(err)
	r.await("the client has room only for the keeper", func() bool {
		list, _, _ := jobs.Allocations("filler", false, nil)
		return len(list) == 1
	})
	if _, err := l.Protect(t.Context(), r.client); err == nil || len(r.jobs()) > 0 {
		t.Fatalf("got the jobs %q and the error %v", r.jobs(), err)
	}
	_, _, err = jobs.Deregister("filler", true, nil)
	r.must(err)
	r.await("the client is protected", func() bool { _, err := l.Protect(t.Context(), r.client); return err == nil })
}

func TestReleaseWithoutAutoscaleProtectsNewVolumes(t *testing.T) {
	r := newDrainRig(t)
	a, b := r.lead(), r.leadAs("b", nil)
	protect := func() {
		release, err := b.Protect(t.Context(), r.client)
		r.must(err)
		release()
	}
	marked := func() bool { c, _ := b.Clients.Client(r.client); return c.Meta[ScaledMeta] != "" }
	if protect(); len(r.jobs()) != 0 {
		t.Fatalf("a client that nobody scales has the jobs %q", r.jobs())
	}
	r.must(a.markPools(t.Context()))
	r.await("the client has the mark", marked)
	r.must(b.markPools(t.Context()))
	if protect(); b.pair().keeper == nil {
		t.Fatal("the client has no keeper")
	}
	a.hasVolumes = true
	a.until("the release with autoscale has taken over", a.protected)
	if b.after(keeperGrace); len(r.jobs()) != 2 || !a.protected() {
		t.Fatalf("the jobs are %q", r.jobs())
	}

	a = r.leadAs("a", nil)
	r.must(a.markPools(t.Context()))
	a.after(keeperGrace)
	r.await("without autoscale, the jobs and the mark are gone", func() bool { return len(r.jobs()) == 0 && !marked() })
}

// Earlier releases have no guard, and their keeper requires the agent.
func TestKeeperOfEarlierReleaseKeepsRunning(t *testing.T) {
	r := newDrainRig(t)
	l := r.lead(volumeOn(r.client))
	old := keeperJob("a", r.client, translate.NodeProfile{})
	old.Constrain(api.NewConstraint("${meta."+translate.AgentMeta+"}", "is_not_set", ""))
	_, _, err := l.Nomad.Jobs().Register(old, nil)
	r.must(err)
	r.await("the keeper is placed", func() bool { return l.pair().keeper != nil })
	before := l.pair().keeper.ID
	l.until("the client is protected", l.protected)
	if after := l.pair().keeper.ID; after != before {
		t.Errorf("the keeper %s is replaced by %s", before, after)
	}
}
