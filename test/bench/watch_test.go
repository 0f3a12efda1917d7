package bench

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadstream"
)

// podTimes has the times when the API server first reported a pod as bound, running and ready.
type podTimes struct {
	bound, running, ready time.Time
	// updates is the number of changes of the bound pod. A patch that changes nothing is not counted, although it costs
	// the API server nearly as much.
	updates int
}

// podWatch records the times of all pods. It gets them from a watch.
type podWatch struct {
	mu      sync.Mutex
	pods    map[types.UID]podTimes
	changed chan struct{} // closed and replaced at each change
}

func newPodWatch() *podWatch {
	return &podWatch{pods: map[types.UID]podTimes{}, changed: make(chan struct{})}
}

func (w *podWatch) follow(ctx context.Context, inf cache.SharedIndexInformer) error {
	_, err := inf.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(x any) { w.observe(x.(*corev1.Pod)) },
		UpdateFunc: func(_, x any) { w.observe(x.(*corev1.Pod)) },
		DeleteFunc: func(x any) {
			if p, ok := x.(*corev1.Pod); ok {
				w.change(func() { delete(w.pods, p.UID) })
			}
		},
	})
	return err
}

func (w *podWatch) change(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
	close(w.changed)
	w.changed = make(chan struct{})
}

func (w *podWatch) observe(p *corev1.Pod) {
	now := time.Now()
	w.change(func() {
		t := w.pods[p.UID]
		if !t.bound.IsZero() {
			t.updates++
		}
		setOnce(&t.bound, p.Spec.NodeName != "", now)
		setOnce(&t.running, p.Status.Phase == corev1.PodRunning, now)
		setOnce(&t.ready, p.Status.Phase == corev1.PodRunning && ready(p), now)
		w.pods[p.UID] = t
	})
}

func setOnce(t *time.Time, is bool, now time.Time) {
	if is && t.IsZero() {
		*t = now
	}
}

func ready(p *corev1.Pod) bool {
	for _, c := range p.Status.Conditions {
		if c.Type == corev1.PodReady {
			return c.Status == corev1.ConditionTrue
		}
	}
	return false
}

// await returns the times of the pods once all are ready.
func (w *podWatch) await(ctx context.Context, pods []*corev1.Pod) (map[types.UID]podTimes, error) {
	for {
		w.mu.Lock()
		out, changed := map[types.UID]podTimes{}, w.changed
		for _, p := range pods {
			if t := w.pods[p.UID]; !t.ready.IsZero() {
				out[p.UID] = t
			}
		}
		w.mu.Unlock()
		if len(out) == len(pods) {
			return out, nil
		}
		if err := waitChange(ctx, changed); err != nil {
			return nil, fmt.Errorf("%d of %d pods are ready: %w", len(out), len(pods), err)
		}
	}
}

// updates returns the total number of changes of the pods.
func (w *podWatch) updates(pods []*corev1.Pod) (n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range pods {
		n += w.pods[p.UID].updates
	}
	return n
}

// waitChange waits for a change, and then for 20 ms more. Otherwise the benchmark would check hundreds of pods at each
// event, which would be the greatest load on two cores. This does not affect the times, which are those of the events.
func waitChange(ctx context.Context, changed chan struct{}) error {
	select {
	case <-changed:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case <-time.After(20 * time.Millisecond):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// jobWatch records when the allocations of jobs first ran. It gets the times from Nomad's event stream.
type jobWatch struct {
	mu      sync.Mutex
	started map[string]time.Time
	changed chan struct{}
}

func newJobWatch() *jobWatch {
	return &jobWatch{started: map[string]time.Time{}, changed: make(chan struct{})}
}

// follow starts to follow the event stream, and returns when it is open.
func (w *jobWatch) follow(ctx context.Context, nomad *api.Client, namespace string) {
	open := make(chan struct{})
	var once sync.Once
	f := &nomadstream.Follower{
		Client: nomad, Namespace: namespace, Log: hclog.NewNullLogger(),
		Topics: map[api.Topic][]string{api.TopicAllocation: {"*"}},
		List: func(ctx context.Context) (uint64, error) {
			_, meta, err := nomad.Allocations().List((&api.QueryOptions{Namespace: namespace, PerPage: 1}).WithContext(ctx))
			if err != nil {
				return 0, err
			}
			return meta.LastIndex, nil
		},
		Handle: w.observe,
		Health: func(err error) {
			if err == nil {
				once.Do(func() { close(open) })
			}
		},
	}
	f.Index = f.List
	go f.Run(ctx)
	<-open
}

func (w *jobWatch) observe(e nomadstream.Event) {
	now := time.Now()
	a, err := e.Allocation()
	if err != nil || a == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, ok := w.started[a.JobID]; !ok && a.ClientStatus == api.AllocClientStatusRunning {
		w.started[a.JobID] = now
	}
	close(w.changed)
	w.changed = make(chan struct{})
}

// await waits until all the jobs run, and returns when each of them first ran.
func (w *jobWatch) await(ctx context.Context, ids []string) (map[string]time.Time, error) {
	for {
		w.mu.Lock()
		out, changed := map[string]time.Time{}, w.changed
		for _, id := range ids {
			if t, ok := w.started[id]; ok {
				out[id] = t
			}
		}
		w.mu.Unlock()
		if len(out) == len(ids) {
			return out, nil
		}
		if err := waitChange(ctx, changed); err != nil {
			return nil, fmt.Errorf("%d of %d jobs are running: %w", len(out), len(ids), err)
		}
	}
}
