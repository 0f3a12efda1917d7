package room

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/clock"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/jobsize"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podsize"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/node/nomadtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// lab is a real Nomad with one client.
type lab struct {
	*testing.T
	nomad   *api.Client
	client  nomadclients.ClientInfo
	usage   *nomadclients.Usage
	profile translate.NodeProfile
}

func newLab(t *testing.T, sees string) *lab {
	// The client has had twice as much free disk space at its start.
	var disk syscall.Statfs_t
	if err := syscall.Statfs(os.TempDir(), &disk); err != nil {
		t.Fatal(err)
	}
	agent := nomadtest.Start(t, fmt.Sprintf("client {\nmemory_total_mb = 2100\ncpu_total_compute = 3990\ndisk_free_mb = %d\n"+
		"reserved {\nmemory = 100\ncpu = 7\n}\n}", 2*disk.Bavail*uint64(disk.Bsize)>>20))
	l := &lab{T: t, nomad: agent.Client, usage: nomadclients.NewUsage(sees)}
	clients := nomadclients.New(l.nomad, hclog.NewNullLogger(), clock.RealClock{})
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	t.Cleanup(func() { cancel(); wg.Wait() })
	wg.Go(func() { clients.Run(ctx) })
	wg.Go(func() {
		(&nomadclients.OtherJobs{Nomad: l.nomad, Cluster: "c", Log: hclog.NewNullLogger(), Usage: l.usage}).Run(ctx)
	})
	l.await("the caches are filled", func() bool {
		return l.usage.Synced() && clients.Synced() && slices.Contains(clients.List()[0].Drivers, translate.DriverMock)
	})
	l.client, l.profile = clients.List()[0], profileOf("n")
	l.client.Drivers, l.profile.Client, l.profile.NomadServers = nil, l.client.ID, l.client.NomadVersion
	_, err := l.nomad.Namespaces().Register(&api.Namespace{Name: "others"}, nil)
	l.must(err)
	return l
}

func (l *lab) must(err error) {
	if l.Helper(); err != nil {
		l.Fatal(err)
	}
}

func (l *lab) await(what string, done func() bool) {
	l.Helper()
	nomadtest.Eventually(l, time.Minute, what, done)
}

func (l *lab) runs(job *api.Job) bool {
	return slices.ContainsFunc(l.usage.On(l.client.ID), func(a nomadclients.Allocation) bool { return a.Job == *job.ID })
}

func (l *lab) fits(job *api.Job) bool {
	failure, err := plan(l.Context(), l.nomad, job)
	l.must(err)
	return failure == nil
}

// submit returns when Nomad has placed the job, or has found no room.
func (l *lab) submit(job *api.Job) *api.Job {
	for _, t := range job.TaskGroups[0].Tasks {
		t.Config = map[string]any{"run_for": "1h"}
		if t.Lifecycle != nil && t.Lifecycle.Hook == api.TaskLifecycleHookPoststop {
			t.Config = nil
		}
	}
	r, _, err := l.nomad.Jobs().Register(job, nil)
	l.must(err)
	l.await("Nomad has tried job "+*job.ID, func() bool {
		e, _, err := l.nomad.Evaluations().Info(r.EvalID, &api.QueryOptions{Namespace: *job.Namespace})
		return err == nil && e.Status == api.EvalStatusComplete &&
			(e.BlockedEval != "" || l.runs(job) || *job.Namespace == "others" && !l.usage.AllNamespaces())
	})
	return job
}

func (l *lab) stop(job *api.Job) {
	_, _, err := l.nomad.Jobs().Deregister(*job.ID, false, &api.WriteOptions{Namespace: *job.Namespace})
	l.must(err)
	l.await("job "+*job.ID+" has ended", func() bool { return !l.runs(job) })
}

// other returns a job of the user, with Nomad's default disk.
func (l *lab) other(id string, mhz, mb int64) *api.Job {
	return jobOn(l.client.ID, id, "others", "default", smallTask(translate.DriverMock, jobsize.Size{MHz: mhz, MemoryMB: mb}), 300)
}

// jobOf returns a job of the mock driver with the sizes of a pod's real job.
func (l *lab) jobOf(p *pod) *api.Job {
	r, err := translate.Job(p.Pod, translate.Inputs{Cluster: "c", Node: l.profile, Layout: translate.LayoutInputs, Offline: true})
	l.must(err)
	group := r.Job.TaskGroups[0]
	job := jobOn(l.client.ID, *r.Job.ID, "default", "default", nil, int64(*group.EphemeralDisk.SizeMB))
	job.TaskGroups[0].Tasks = nil
	for _, t := range group.Tasks {
		task := smallTask(translate.DriverMock, jobsize.Size{})
		task.Name, task.Resources, task.Lifecycle = t.Name, t.Resources, t.Lifecycle
		job.TaskGroups[0].AddTask(task)
	}
	return job
}

func (l *lab) world(bound []*pod) *world {
	w := newWorld()
	w.add(&node{profile: l.profile, object: &corev1.Node{}}, slices.Clone(bound), []nomadclients.ClientInfo{l.client}, l.usage.On)
	return w
}

func randomPod(r *rand.Rand) *pod {
	p := sized(fmt.Sprint(r.Uint64()), 0, 0).Pod
	p.Spec.Containers = nil
	for i := range 1 + r.IntN(3) {
		c := corev1.Container{Name: fmt.Sprint("c", i), Image: "a"}
		c.Resources.Requests, c.Resources.Limits = corev1.ResourceList{}, corev1.ResourceList{}
		if bytes := 1 + r.Int64N(300e6); r.IntN(3) > 0 {
			c.Resources.Requests["memory"] = *resource.NewQuantity(bytes, resource.DecimalSI)
			if r.IntN(2) == 0 {
				c.Resources.Limits["memory"] = *resource.NewQuantity(2*bytes, resource.DecimalSI)
			}
		}
		if r.IntN(2) == 0 {
			c.Resources.Requests["cpu"] = *resource.NewMilliQuantity(1+r.Int64N(500), resource.DecimalSI)
		}
		switch kind := r.IntN(4); {
		case i == 0 || kind == 0:
			p.Spec.Containers = append(p.Spec.Containers, c)
		case kind == 1:
			c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
			fallthrough
		default:
			p.Spec.InitContainers = append(p.Spec.InitContainers, c)
		}
	}
	if r.IntN(4) == 0 {
		p.Spec.Overhead = corev1.ResourceList{"memory": resource.MustParse("24Mi"), "cpu": resource.MustParse("5m")}
	}
	return newPod(p)
}

func (l *lab) randomJob(r *rand.Rand) *api.Job {
	job := l.other(fmt.Sprint(r.Uint64()), r.Int64N(600), r.Int64N(400))
	for i := range r.IntN(4) {
		t := smallTask(translate.DriverMock, jobsize.Size{MHz: r.Int64N(600), MemoryMB: r.Int64N(400)})
		t.Name, t.Lifecycle = fmt.Sprint("t", i), []*api.TaskLifecycle{
			nil, {Hook: "prestart"}, {Hook: "prestart", Sidecar: true}, {Hook: "poststart"}, {Hook: "poststart", Sidecar: true},
			{Hook: "poststop"},
		}[r.IntN(6)]
		job.TaskGroups[0].AddTask(t)
	}
	return job
}

// TestOfferAgreesWithNomad starts and stops random jobs and pods. After each, it asks Nomad about random pods, and about
// those at the edge of the offer. ROOM_SEED selects another series.
func TestOfferAgreesWithNomad(t *testing.T) {
	l := newLab(t, "*")
	seed, err := strconv.ParseUint(cmp.Or(os.Getenv("ROOM_SEED"), "1"), 10, 64)
	l.must(err)
	r, answers := rand.New(rand.NewPCG(seed, 0)), map[bool]int{}
	var bound []*pod
	var running []*api.Job
	for round := range 60 {
		l.profile.MemoryOversubscription = r.IntN(2) == 0
		p, job := randomPod(r), l.randomJob(r)
		if r.IntN(2) == 0 {
			job = l.jobOf(p)
		}
		if l.fits(job) {
			if running = append(running, l.submit(job)); *job.Namespace == "default" {
				bound = append(bound, p)
			}
		} else if len(running) > 0 && r.IntN(2) == 0 {
			job, running = running[0], running[1:]
			l.stop(job)
			bound = slices.DeleteFunc(bound, func(p *pod) bool { return translate.JobID("c", p.UID) == *job.ID })
		}
		w := l.world(bound)
		at, offer := w.single[0], offerOf(w, nil, "n")
		exact := func(cpu, memory int64) *pod {
			p := sized("edge", max(memory>>20, minMemoryMB), 0).Pod
			p.Spec.Containers[0].Resources.Requests["cpu"] = *resource.NewMilliQuantity(max(cpu, 1), resource.DecimalSI)
			return newPod(p)
		}
		cpu, memory := offer.cpu-at.bound.cpu, offer.memory-at.bound.memory
		// With an overhead and init containers, a pod can request more than it reserves. Only an invitation offers that.
		tight := !slices.ContainsFunc(at.tenants, func(t tenant) bool {
			return !amountsOf(t.size, 1, &l.profile).admits(amounts{}, t.requests)
		})
		pods := []*pod{sized("plain", 0, 0), exact(cpu, memory), exact(cpu+1, memory), exact(cpu, memory+1<<20)}
		for i, p := range append(pods, randomPod(r), randomPod(r), randomPod(r)) {
			w.waiting = []*pod{p}
			want, offered := l.fits(l.jobOf(p)), offerOf(w, nil, "n").admits(at.bound, p.requests)
			// kube-scheduler cannot see that one of the random pods needs more than it requests.
			if answers[want]++; at.left.Covers(p.need(&l.profile)) != want || offered != want && (want || i < len(pods)) ||
				want && tight && (i == 2 || i == 3) {
				t.Fatalf("seed %d, round %d, pod %d: Nomad says %t, and the offer %t. Free: %+v, need: %+v, offer: %+v, bound: %+v",
					seed, round, i, want, offered, at.left, p.need(&l.profile), offer, at.bound)
			}
		}
	}
	if t.Log(answers); min(answers[true], answers[false]) < 50 {
		t.Error("the series is too one-sided")
	}
}

// The token does not see the job that fills the client, so only Nomad's dry runs can tell.
func TestVictimsOnClientThatIsExactlyFull(t *testing.T) {
	l := newLab(t, "default")
	bound := []*pod{sized("a", 100, 1), sized("b", 200, 2), sized("equal", 500, 9)}
	for _, p := range bound {
		l.submit(l.jobOf(p))
	}
	w := l.world(bound)
	free := w.single[0].free
	filler := l.other("filler", free.MHz, free.MemoryMB)
	filler.TaskGroups[0].EphemeralDisk.SizeMB = new(int(free.DiskMB))
	r := preemptor{plans: planner{l.nomad, "c", rate.NewLimiter(rate.Inf, 1)}, usage: l.usage}
	for _, spare := range []int{100, 0} {
		filler.TaskGroups[0].Tasks[0].Resources.CPU = new(int(free.MHz) - spare)
		l.submit(filler)
		for mb, want := range map[int64]string{100: "[a]", 101: "[b]", 300: "[b a]", 301: "[]"} {
			p := sized("new", mb, 9)
			job := l.jobOf(p)
			c, _, err := r.chooseAt(t.Context(), w, p, job, w.single[0], nil)
			if l.must(err); names(c.victims) != want {
				t.Errorf("%d MB: got the victims %s, want %s", mb, names(c.victims), want)
			}
			c, _, err = r.chooseAt(t.Context(), w, p, job.Constrain(api.NewConstraint("${meta.a}", "=", "b")), w.single[0], nil)
			if l.must(err); len(c.victims) > 0 {
				t.Errorf("%d MB: got victims for a pod whose constraint excludes the client", mb)
			}
		}
	}
}

func TestHoldLetsOnlyTheHeirIn(t *testing.T) {
	l := newLab(t, "*")
	r := holder{l.nomad, "c", l.usage, hclog.New(&hclog.LoggerOptions{Output: t.Output()}), nil}
	p := sized("db", 1000, 0)
	old, small := l.submit(l.jobOf(p)), l.submit(l.other("small", 1, 10))
	l.submit(l.other("filler", 1, 990))
	if anyFits(r.waitingJobs(t.Context()), l.client) {
		t.Error("no job waits yet")
	}
	waiting := l.other("waiting", 1, 900)
	waiting.Priority = new(90)
	l.submit(waiting)
	jobs, otherPool, otherDatacenter := r.waitingJobs(t.Context()), l.client, l.client
	otherPool.Pool, otherDatacenter.Datacenter = "other", "other"
	if !anyFits(jobs, l.client) || anyFits(jobs, otherPool) || anyFits(jobs, otherDatacenter) {
		t.Errorf("got %+v, want a job that waits only in the client's pool and datacenter", jobs)
	}
	growth := translate.GrowthJob(p.Pod, l.client.ID, podsize.Reservation{}, translate.Inputs{Cluster: "c", Node: l.profile})
	growth = jobOn(l.client.ID, *growth.ID, "default", "default", smallTask(translate.DriverMock, jobsize.Size{}),
		jobsize.OfGroup(growth.TaskGroups[0]).DiskMB)
	for round := range 5 {
		k, open := &hold{}, []handover{{node: l.profile, like: p, leavers: uids(p)}}
		secure := func() { l.await("the hold is placed", func() bool { return r.adjust(t.Context(), k, l.client, open) }) }
		if secure(); round == 4 { // the hold must also take the disk of a job that ends meanwhile
			l.stop(small)
			secure()
		}
		if l.stop(old); l.fits(growth) {
			t.Fatalf("round %d: a resize could take the room", round)
		}
		p = sized(fmt.Sprint("db", round), 1000, 0)
		if old = l.submit(l.jobOf(p)); !l.runs(old) || l.runs(waiting) {
			t.Fatalf("round %d: the successor has lost its room: %+v", round, l.usage.On(l.client.ID))
		}
		r.adjust(t.Context(), k, l.client, nil)
	}
	l.stop(old)
	l.await("the waiting job gets the room without a hold", func() bool { return l.runs(waiting) })
}

func TestHoldDeletesNoFilesOfEndedJobs(t *testing.T) {
	l := newLab(t, "*")
	job, q := l.submit(l.other("ended", 1, 10)), &api.QueryOptions{Namespace: "others"}
	read := func() error {
		list, _, err := l.nomad.Jobs().Allocations("ended", false, q)
		l.must(err)
		_, _, err = l.nomad.AllocFS().Stat(&api.Allocation{ID: list[0].ID, NodeID: l.client.ID}, "reserve", q)
		return err
	}
	l.await("the job has files", func() bool { return read() == nil })
	l.stop(job)
	r, k := holder{l.nomad, "c", l.usage, hclog.New(&hclog.LoggerOptions{Output: t.Output()}), nil}, &hold{}
	for _, disk := range []string{"0", "150Mi"} { // the second round also renews the hold
		heir := sized("db", 100, 0)
		heir.Spec.Containers[0].Resources.Requests[corev1.ResourceEphemeralStorage] = resource.MustParse(disk)
		l.await("the hold is placed", func() bool { return r.adjust(t.Context(), k, l.client, []handover{{node: l.profile, like: heir}}) })
		if !l.fits(l.jobOf(heir)) || l.fits(l.other("rival", 1, 10)) {
			t.Fatalf("disk %s: want room only for the heir: %+v", disk, l.usage.On(l.client.ID))
		}
		for _, p := range k.pieces {
			p.at = p.at.Add(-holdRenewal)
		}
	}
	l.must(read())

	// The control: one job of that size has the files deleted.
	r.adjust(t.Context(), k, l.client, nil)
	l.submit(r.job(l.client, &l.profile, l.client.DiskMB))
	l.await("Nomad has collected the job", func() bool { return read() != nil })
}
