package pods

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	clocktesting "k8s.io/utils/clock/testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/fleet"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/reservation"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/allocs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// These tests have the orders of events that a cluster cannot be made to produce. TestStorageWriters has the others.

const firstRecord = "nomad/jobs/k8s-volumes-c1/x/first"

// newClaimFixture has the ReadWriteOnce claim "data" of Nomad's CSI, and follows Nomad's events.
func newClaimFixture(t *testing.T) *fixture {
	r := newFixture(t)
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: translate.CSIDriverNomad, VolumeHandle: "v"}
	pv.Spec.ClaimRef = &corev1.ObjectReference{UID: "c"}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data", Namespace: "ns", UID: "c"}}
	claim.Spec.VolumeName, claim.Status.Phase = "pv", corev1.ClaimBound
	claim.Spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	r.must(0, r.kube.Tracker().Add(pv))
	r.must(0, r.kube.Tracker().Add(claim))
	go r.jobs.Run(t.Context())
	r.must(0, r.jobs.WaitForSync(t.Context()))
	return r
}

// place reports the allocation of a job. It has the pod's UID as its ID.
func (r *fixture) place(uid types.UID, client, status string) {
	r.t.Helper()
	r.nomad.index++
	index := 30 + r.nomad.index
	r.nomad.send(api.TopicAllocation, string(uid), index, map[string]any{
		"ID": uid, "JobID": translate.JobID("c1", uid), "CreateIndex": 22, "ModifyIndex": index, "NodeID": client,
		"ClientStatus": status, "DesiredStatus": "run", "NetworkStatus": map[string]any{},
	})
	r.waitUntil("the allocation is cached", func() bool {
		e, _ := r.jobs.Get(uid)
		return len(e.Allocs) > 0 && e.Allocs[0].ModifyIndex == index
	})
}

// step reconciles a pod, and reports whether that has sent a request with the prefix to Nomad.
func (r *fixture) step(pod *corev1.Pod, request string) bool {
	r.t.Helper()
	r.waitForObjects(pod)
	r.nomad.take()
	r.must(r.reconcile(ctx, pod.UID))
	return slices.ContainsFunc(r.nomad.take(), func(got string) bool { return strings.HasPrefix(got, request) })
}

func (r *fixture) reloadLedger() {
	overwrite(r.Ledger, &reservation.Ledger{Changed: r.RequeueWaiting})
	r.loadLedger(r.t.Context())
}

func TestNoFilesBeforeTheRecord(t *testing.T) {
	r := newClaimFixture(t)
	first, second := r.createWithClaim("first", false, false), r.createWithClaim("second", false, false)
	if !r.step(first, "PUT jobs") || r.step(second, "PUT jobs") {
		t.Fatal("want a job only for the first pod")
	}
	r.place(first.UID, "x", "pending")
	r.nomad.answer("PUT var/"+firstRecord, http.StatusInternalServerError, "no leader")
	for range 2 {
		if _, err := r.reconcile(ctx, first.UID); err == nil || len(r.sent) > 0 {
			t.Fatalf("without a record: got error %v, and the agent got %q", err, r.sent)
		}
	}
	r.nomad.resetAnswers()
	if !r.step(first, "PUT var/"+firstRecord) || len(r.sent) == 0 {
		t.Error("the first pod does not start")
	}
	registered := r.step(second, "PUT jobs")
	if h, _ := r.Ledger.Get(second.UID); !registered || h.Client != "x" {
		t.Error("the second pod does not join the first")
	}
}

// The job of an earlier release gets a record. A job that Nomad places elsewhere at the same time is replaced.
func TestJobsWithoutRecord(t *testing.T) {
	r := newClaimFixture(t)
	first, second := r.createWithClaim("first", false, false), r.createWithClaim("second", false, false)
	first.Status.ContainerStatuses = []corev1.ContainerStatus{{ContainerID: translate.ContainerID("first", "web")}}
	for uid, client := range map[types.UID]string{first.UID: "x", second.UID: "y"} {
		r.addJob(uid, "ns/"+string(uid))
		r.place(uid, client, "pending")
	}
	r.reloadLedger()
	const stop = "DELETE job/k8s-c1-second"
	if !r.step(second, stop) || r.step(second, stop+" purge") {
		t.Error("want the second job stopped, and kept while its allocation is active")
	}
	r.place(second.UID, "y", "complete")
	if !r.step(second, stop+" purge") || len(r.sent) > 0 || finished(r.read(second)) {
		t.Errorf("want the second job replaced; the agent got %q", r.sent)
	}
	if !r.step(first, "PUT var/"+firstRecord) {
		t.Error("the old job gets no record")
	}
}

// A job that fits nowhere gives way, unless it could start without its files.
func TestUnplacedJobs(t *testing.T) {
	for layout, keeps := range map[int]bool{1: true, translate.LayoutInputs: false} {
		r := newClaimFixture(t)
		first := r.createWithClaim("first", false, false)
		e := r.addJob(first.UID, "ns/first")
		e.Job.Layout, e.Unplaced = layout, "no room"
		r.jobs.Registered(first.UID, e.Job)
		r.reloadLedger()
		r.must(r.claims.Keep(ctx, first.UID, first, e))
		if r.step(r.createWithClaim("second", false, false), "PUT jobs") == keeps {
			t.Errorf("layout %d: the second pod has a job: %v", layout, keeps)
		}
	}
}

// A new leader does not know the local claims of a job without a pod and a record. VMs of its namespace wait for it.
func TestVMAwaitsOrphan(t *testing.T) {
	r := newClaimFixture(t)
	r.addJob("gone", "ns/gone")
	r.place("gone", "x", "running")
	r.reloadLedger()
	check := func(namespace string, vm bool) string {
		uses := []reservation.Use{{Kind: reservation.Local, Client: "x"}}
		return r.Ledger.Check(reservation.Holder{UID: "new", Namespace: namespace, VM: vm, Uses: uses}).Reason
	}
	if got := check("ns", true); !strings.Contains(got, "deleted pod ns/gone") {
		t.Errorf("got %q, want the VM to wait for the orphan", got)
	}
	if got := check("other", true) + check("ns", false); got != "" {
		t.Errorf("another namespace or a container waits: %s", got)
	}
	r.place("gone", "x", "complete")
	if r.must(r.reconcile(ctx, "gone")); check("ns", true) != "" {
		t.Error("the VM still waits")
	}
}

// lostClient is a client and its agent. It has no status if Nomad no longer has it.
type lostClient struct {
	fleet.Clients
	status                  string
	purged, connected, runs bool
}

func (lostClient) Synced() bool         { return true }
func (c lostClient) Purged(string) bool { return c.purged }
func (c lostClient) Client(id string) (nomadclients.ClientInfo, bool) {
	return nomadclients.ClientInfo{ID: id, Status: c.status}, c.status != ""
}

// Only the record is left of a pod.
func TestWhatEndsAReservation(t *testing.T) {
	const ready = api.NodeStatusReady
	for name, c := range map[string]struct {
		client lostClient
		read   int // Nomad's status for the record
		free   bool
	}{
		"down":               {client: lostClient{status: api.NodeStatusDown, connected: true}},
		"collected":          {},
		"record denied":      {read: http.StatusForbidden},
		"back without agent": {client: lostClient{status: ready}},
		"back and running":   {client: lostClient{status: ready, connected: true, runs: true}},
		"back and ended":     {client: lostClient{status: ready, connected: true}, free: true},
		"purged":             {client: lostClient{purged: true}, free: true},
		"record deleted":     {read: http.StatusNotFound, free: true},
	} {
		r := newFixture(t)
		r.nomad.vars[firstRecord] = api.VariableItems{
			"holder": `{"uid": "first", "client": "x", "allocation": "a", "uses": [{"kind": "nomadCSI"}]}`,
		}
		r.reloadLedger()
		r.podRuns = c.client.runs
		r.clock = clocktesting.NewFakeClock(epoch) // without the queue's ticker, which makes long steps slow
		r.Clock, r.claims.Clock = r.clock, r.clock
		r.setFleet(fleet.New(c.client, func(string) bool { return c.client.connected }, r.clock))
		if c.read != 0 {
			r.nomad.answer("GET var/"+firstRecord, c.read, "")
		}
		for range 3 {
			_, _ = r.claims.Keep(ctx, "first", nil, allocs.Entry{}) // an error must keep the reservation
			r.clock.Step(1000 * time.Hour)
		}
		if _, held := r.Ledger.Get("first"); held == c.free || (len(r.nomad.vars) == 0) != c.free {
			t.Errorf("%s: held is %v, with the records %v", name, held, r.nomad.vars)
		}
	}
}
