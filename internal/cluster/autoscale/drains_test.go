package autoscale

import (
	"bytes"
	"encoding/json"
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
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

type drainRig struct {
	*testing.T
	agent           *nomadtest.Agent
	client, drainer string
}

func newDrainRig(t *testing.T) *drainRig {
	t.Parallel()
	r := &drainRig{T: t, drainer: "nomad-autoscaler", agent: nomadtest.Start(t, `client { cpu_total_compute = 4000 }`)}
	nodes, _, err := r.agent.Client.Nodes().List(nil)
	r.must(err)
	r.client = nodes[0].ID
	return r
}

func (r *drainRig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

// run starts a job that takes 3 seconds to stop. A service waits in a drain, as a keeper does.
func (r *drainRig) run(kind, id string) *api.AllocationListStub {
	task := api.NewTask("idle", translate.DriverMock).SetConfig("run_for", "1h")
	task.ShutdownDelay = 3 * time.Second
	group := api.NewTaskGroup("group", 1).AddTask(task)
	if kind == api.JobTypeService {
		group.Migrate = keeperJob("", "", translate.NodeProfile{}).TaskGroups[0].Migrate
	}
	return r.agent.Run(r.T, (&api.Job{ID: &id, Type: &kind}).AddDatacenter("*").AddTaskGroup(group))
}

func (r *drainRig) drain(spec *api.DrainSpec) {
	o := &api.DrainOptions{DrainSpec: spec, MarkEligible: spec == nil, Meta: map[string]string{"drained_by": r.drainer}}
	if _, err := r.agent.Client.Nodes().UpdateDrainOpts(r.client, o, nil); err != nil {
		r.Error(err)
	}
}

func (r *drainRig) node() *api.Node {
	n, _, err := r.agent.Client.Nodes().Info(r.client, nil)
	r.must(err)
	return n
}

func (r *drainRig) ended(id string) bool {
	a, _, err := r.agent.Client.Allocations().Info(id, nil)
	return err == nil && a.ClientTerminalStatus()
}

// overlook leaves a drain that Nomad does not end.
func (r *drainRig) overlook() {
	alloc := r.run(api.JobTypeService, "ending")
	_, _, err := r.agent.Client.Jobs().Deregister(alloc.JobID, true, nil)
	r.must(err)
	r.drain(&api.DrainSpec{})
	nomadtest.Eventually(r.T, time.Minute, "the job has ended", func() bool { return r.ended(alloc.ID) })
	if r.node().DrainStrategy == nil {
		r.Fatal("Nomad has ended the drain itself")
	}
}

// via returns a client whose lists of the client's allocations pass through f.
func (r *drainRig) via(f func([]*api.Allocation) []*api.Allocation) *api.Client {
	target, _ := url.Parse(r.agent.Address)
	server := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) { p.SetURL(target); p.Out.Header.Del("Accept-Encoding") },
		ModifyResponse: func(resp *http.Response) error {
			if !strings.HasSuffix(resp.Request.URL.Path, r.client+"/allocations") {
				return nil
			}
			var list []*api.Allocation
			defer resp.Body.Close()
			if err := json.NewDecoder(resp.Body).Decode(&list); err != nil {
				return err
			}
			body, err := json.Marshal(f(list))
			resp.Body = io.NopCloser(bytes.NewReader(body))
			resp.Header.Del("Content-Length")
			return err
		},
	})
	r.Cleanup(server.Close)
	c, err := api.NewClient(&api.Config{Address: server.URL})
	r.must(err)
	return c
}

func TestIdleDrainEnds(t *testing.T) {
	r := newDrainRig(t)
	system := r.run(api.JobTypeSystem, "agent")
	r.overlook()
	nomadtest.Eventually(t, time.Minute, "the drain has ended, and with it the system job", func() bool {
		r.must(endIdleDrain(t.Context(), r.agent.Client, r.client))
		return r.node().DrainStrategy == nil && r.ended(system.ID)
	})
}

func TestOtherDrainsStayUnchanged(t *testing.T) {
	r := newDrainRig(t)
	unchanged := func(what string) {
		r.must(endIdleDrain(t.Context(), r.agent.Client, r.client))
		if d := r.node().DrainStrategy; d == nil || d.Deadline != 0 {
			t.Fatalf("%s has become %+v", what, d)
		}
	}
	r.drainer = "an operator"
	r.overlook()
	unchanged("the drain of an operator")

	r.drainer = "nomad-autoscaler"
	r.drain(nil)
	r.run(api.JobTypeBatch, "work")
	r.drain(&api.DrainSpec{})
	unchanged("a drain that waits for work")
}

// The operator cancels the drain while the answer with the allocations is on its way.
func TestCancelledDrainStaysCancelled(t *testing.T) {
	r := newDrainRig(t)
	r.overlook()
	late := r.via(func(list []*api.Allocation) []*api.Allocation { r.drain(nil); return list })
	r.must(endIdleDrain(t.Context(), late, r.client))
	if n := r.node(); n.SchedulingEligibility != api.NodeSchedulingEligible {
		t.Errorf("after the operator's drain -disable, the client is %s, drain %v", n.SchedulingEligibility, n.DrainStrategy)
	}
}

// Release A cannot read the namespace of release B, whose keeper holds up the Autoscaler's drain. The proxy hides the
// allocation, as Nomad's ACLs do.
func TestUnseenKeeperSurvivesDrain(t *testing.T) {
	r := newDrainRig(t)
	keeper := r.run(api.JobTypeService, KeeperPrefix("b")+r.client)
	r.drain(&api.DrainSpec{})
	b := New(Options{Nomad: r.agent.Client, Cluster: "b"})
	a := r.via(func(list []*api.Allocation) []*api.Allocation {
		return slices.DeleteFunc(list, func(a *api.Allocation) bool { return a.ID == keeper.ID })
	})
	r.must(endIdleDrain(t.Context(), a, r.client))
	r.must(b.yieldToDrain(&api.QueryOptions{}, r.client))
	alloc, _, err := r.agent.Client.Allocations().Info(keeper.ID, nil)
	if r.must(err); alloc.DesiredTransition.ShouldMigrate() || alloc.ServerTerminalStatus() {
		t.Errorf("the keeper of a client with data is stopped; the drain is %v", r.node().DrainStrategy)
	}
}

// The first call comes too early, because the token does not see the ending job.
func TestDrainEndsAfterUnseenJob(t *testing.T) {
	r := newDrainRig(t)
	alloc := r.run(api.JobTypeService, "unseen")
	blind := r.via(func([]*api.Allocation) []*api.Allocation { return nil })
	_, _, err := r.agent.Client.Jobs().Deregister(alloc.JobID, true, nil)
	r.must(err)
	r.drain(&api.DrainSpec{})
	r.must(endIdleDrain(t.Context(), blind, r.client))
	nomadtest.Eventually(t, time.Minute, "the job has ended", func() bool { return r.ended(alloc.ID) })
	nomadtest.Eventually(t, time.Minute, "the drain has ended", func() bool {
		r.must(endIdleDrain(t.Context(), blind, r.client))
		return r.node().DrainStrategy == nil
	})
}

type wholePool struct{ Node }

func (wholePool) InPool(nomadclients.ClientInfo) bool { return true }

// A volume on another client has the mark of a move.
func TestDrainEndsDuringMoveElsewhere(t *testing.T) {
	r := newDrainRig(t)
	r.overlook()
	pv := &corev1.PersistentVolume{}
	pv.Name, pv.Annotations = "pv", map[string]string{localpv.Moving: "move"}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{
		Driver: translate.CSIDriverHostVolume, VolumeAttributes: map[string]string{translate.AttributeClient: "other"},
	}
	clients := nomadclients.New(r.agent.Client, hclog.NewNullLogger(), clock.RealClock{})
	go clients.Run(t.Context())
	nomadtest.Eventually(t, time.Minute, "the clients are known", clients.Synced)
	s := New(Options{
		Kube: fake.NewClientset(pv), Nomad: r.agent.Client, Cluster: "a", Clients: clients, Log: hclog.NewNullLogger(),
		Pools: []Pool{{
			config.VirtualNode{Name: "nomad", Autoscale: &config.Autoscale{ScaleDownAfter: &metav1.Duration{}}}, wholePool{},
		}},
	})
	s.objects.run(t.Context())
	nomadtest.Eventually(t, time.Minute, "the drain has ended", func() bool {
		_, err := s.reconcileKeepers(t.Context())
		r.must(err)
		return r.node().DrainStrategy == nil
	})
}
