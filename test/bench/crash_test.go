package bench

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/figures"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	restartP95 = 2 * time.Second
	// crashGap is the time between two crashes. Restarts must not overlap, and on two cores the start of a container
	// takes about half a second.
	crashGap     = 1500 * time.Millisecond
	crashTimeout = 2 * time.Minute
	// raftRest is how long the growth of Nomad's Raft log is measured at rest.
	raftRest = 10 * time.Second
)

// crashScript exits once, when the marker file go appears, and marks its end and its second start. The marker files
// have the job's ID in their names, because pods and direct jobs run the same script.
const crashScript = `trap 'exit 0' TERM
j=$JOB_PREFIX$POD_UID; [ -z "$NOMAD_JOB_ID" ] || j=$NOMAD_JOB_ID
if [ -e "/marks/$j.exit" ]; then : > "/marks/$j.back"; sleep 36000 & wait; exit 0; fi
until [ -e "/marks/$j.go" ]; do sleep 0.1; done
: > "/marks/$j.exit"
exit 1`

// crashes has the measurements of one crash in each of some jobs.
type crashes struct {
	burst
	// Raft is by how many entries Nomad's Raft log grew. RaftRest is its growth per second at rest.
	Raft     float64 `json:"raft"`
	RaftRest float64 `json:"raftRest"`
	// Restart is the time from exit to start according to Nomad, and Seen according to the container's marker files.
	Restart, Seen []time.Duration `json:"-"`
}

// BenchmarkCrash measures the restart of crashed containers, and the writes that it causes. The baseline is the same
// jobs registered directly, where only Nomad's client writes.
func BenchmarkCrash(b *testing.B) {
	tc := cluster
	for _, c := range []struct {
		name       string
		containers int
	}{{"a single container", 1}, {"one of two containers", 2}} {
		b.Run(c.name, func(b *testing.B) {
			ns, m := tc.namespace(b), tc.marks(b)
			ctx, cancel := context.WithTimeout(b.Context(), manyTimeout)
			defer cancel()
			pods, err := tc.create(ctx, ns, *crashers, func(name string) *corev1.Pod { return crashPod(m, name, c.containers) })
			must(b, err)
			_, err = tc.pods.await(ctx, pods)
			must(b, err)
			viaPods := tc.crashPods(b, ctx, ns, m, pods)
			must(b, tc.removePods(b.Context(), ns))
			direct := tc.crashDirect(b, ctx, m, pods)
			must(b, tc.collectGarbage(b.Context()))
			reportCrash(b, c.name, viaPods, direct)
		})
	}
}

func crashPod(m marks, name string, containers int) *corev1.Pod {
	p := pod(name)
	m.mount(p)
	p.Spec.Containers[0].Command = []string{"sh", "-c", crashScript}
	// Pods do not see Nomad's variables.
	p.Spec.Containers[0].Env = []corev1.EnvVar{
		{Name: "JOB_PREFIX", Value: translate.JobIDPrefix(cluster.ClusterID())},
		{Name: "POD_UID", ValueFrom: &corev1.EnvVarSource{FieldRef: &corev1.ObjectFieldSelector{FieldPath: "metadata.uid"}}},
	}
	for i := 1; i < containers; i++ {
		other := pod(name).Spec.Containers[0]
		other.Name = fmt.Sprintf("other%d", i)
		p.Spec.Containers = append(p.Spec.Containers, other)
	}
	return p
}

func (tc *testCluster) crashPods(b *testing.B, ctx context.Context, ns string, m marks, pods []*corev1.Pod) crashes {
	b.Helper()
	ids := make([]string, len(pods))
	for i, p := range pods {
		ids[i] = translate.JobID(tc.ClusterID(), p.UID)
	}
	return tc.crash(b, ctx, m, tc.profile.Namespace, ids, func(ctx context.Context) error {
		list, err := tc.kube.CoreV1().Pods(ns).List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for i := range list.Items {
			s := list.Items[i].Status.ContainerStatuses
			if len(s) == 0 || s[0].RestartCount != 1 || s[0].State.Running == nil {
				return fmt.Errorf("the status of pod %s has no restart", list.Items[i].Name)
			}
		}
		return nil
	})
}

func (tc *testCluster) crashDirect(b *testing.B, ctx context.Context, m marks, pods []*corev1.Pod) crashes {
	b.Helper()
	services, err := tc.services(ctx)
	must(b, err)
	var ids []string
	for _, p := range pods {
		job, err := tc.directJob(p, services)
		must(b, err)
		job.TaskGroups[0].Tasks[0].Config["volumes"] = []string{string(m) + ":/marks"}
		must(b, tc.register(ctx, job))
		ids = append(ids, *job.ID)
	}
	_, err = tc.direct.await(ctx, ids)
	must(b, err)
	x := tc.crash(b, ctx, m, directNamespace, ids, func(context.Context) error { return nil })
	must(b, tc.removeDirect(b.Context(), ids))
	return x
}

// crash makes the first container of each job exit, one after another. Then it waits until Nomad runs all of them
// again, and until restarted returns no error.
func (tc *testCluster) crash(b *testing.B, ctx context.Context, m marks, namespace string, ids []string,
	restarted func(context.Context) error) crashes {
	b.Helper()
	must(b, tc.waitIdle(ctx))
	first := tc.raftIndex(b)
	time.Sleep(raftRest)
	begin := tc.raftIndex(b)
	measured := tc.measure(b)
	var marked []string
	for _, id := range ids {
		must(b, m.create(id+".go"))
		marked = append(marked, id+".exit", id+".back")
		time.Sleep(crashGap)
	}
	var x crashes
	must(b, poll(ctx, crashTimeout, func(ctx context.Context) (err error) {
		if x.Restart, err = tc.restarts(ctx, namespace, ids); err != nil {
			return err
		}
		return restarted(ctx)
	}))
	seen, err := m.await(ctx, crashTimeout, marked)
	must(b, err)
	for _, id := range ids {
		x.Seen = append(x.Seen, seen[id+".back"].Sub(seen[id+".exit"]))
	}
	x.burst = measured.end(b, time.Now())
	x.Raft, x.RaftRest = float64(tc.raftIndex(b)-begin), float64(begin-first)/raftRest.Seconds()
	return x
}

// restarts returns the times from the exit of each job's first container until it started again. It returns an error
// until all have started.
func (tc *testCluster) restarts(ctx context.Context, namespace string, ids []string) ([]time.Duration, error) {
	list, _, err := tc.nomad.Allocations().List((&api.QueryOptions{Namespace: namespace}).WithContext(ctx))
	if err != nil {
		return nil, err
	}
	took := map[string]time.Duration{}
	for _, a := range list {
		if ts := a.TaskStates["c"]; ts != nil && ts.Restarts == 1 && ts.State == "running" && slices.Contains(ids, a.JobID) {
			exit, start := eventTime(ts, api.TaskTerminated, 0), int64(0)
			if exit > 0 {
				start = eventTime(ts, api.TaskStarted, exit)
			}
			if start > 0 {
				took[a.JobID] = time.Duration(start - exit)
			}
		}
	}
	if len(took) < len(ids) {
		return nil, fmt.Errorf("%d of %d containers run again", len(took), len(ids))
	}
	return slices.Collect(maps.Values(took)), nil
}

// eventTime returns the time of the first event of a type after another time. Both are in nanoseconds. It returns 0 if
// there is none.
func eventTime(ts *api.TaskState, kind string, after int64) int64 {
	for _, e := range ts.Events {
		if e.Type == kind && e.Time > after {
			return e.Time
		}
	}
	return 0
}

// raftIndex returns the index of the last applied entry in Nomad's Raft log.
func (tc *testCluster) raftIndex(b *testing.B) uint64 {
	b.Helper()
	self, err := tc.nomad.Agent().Self()
	must(b, err)
	n, err := strconv.ParseUint(self.Stats["raft"]["applied_index"], 10, 64)
	must(b, err)
	return n
}

func reportCrash(b *testing.B, name string, pods, direct crashes) {
	n := float64(len(pods.Restart))
	writes, kinds := 0, []string{}
	for _, kind := range slices.Sorted(maps.Keys(pods.Nomad)) {
		if kind != "read" && kind != execCall {
			writes += pods.Nomad[kind]
			kinds = append(kinds, fmt.Sprintf("%s %.2f", kind, float64(pods.Nomad[kind])/n))
		}
	}
	p95 := figures.Quantile(pods.Restart, 0.95)
	b.ReportMetric(float64(p95.Milliseconds()), "ms-p95")
	report.Goal(b, fmt.Sprintf("crash of %s: exit to first restart", name), spread(pods.Restart),
		fmt.Sprintf("same job on Nomad: %s; measured in the containers: %s and %s",
			spread(direct.Restart), spread(pods.Seen), spread(direct.Seen)),
		"p95 at most "+ms(restartP95), p95 <= restartP95)
	report.Add("- writes to Nomad per crash", fmt.Sprintf("%.2f", float64(writes)/n), strings.Join(kinds, ", "))
	report.Add("- entries of Nomad's Raft log per crash", fmt.Sprintf("%.2f", pods.Raft/n),
		fmt.Sprintf("same job on Nomad: %.2f, written by its client; at rest %.2f and %.2f per second",
			direct.Raft/n, pods.RaftRest, direct.RaftRest))
	report.Add("- status patches per crash", fmt.Sprintf("%.2f", pods.Kube[statusPatches]/n),
		fmt.Sprintf("%.2f events", pods.Kube["POST events"]/n))
	report.Detail("crash, "+name, map[string]any{"pods": pods, "direct": direct,
		"podsRestart [ms]": msList(pods.Restart), "directRestart [ms]": msList(direct.Restart),
		"podsSeen [ms]": msList(pods.Seen), "directSeen [ms]": msList(direct.Seen)})
}
