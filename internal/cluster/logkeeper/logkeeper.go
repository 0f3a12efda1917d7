// Package logkeeper makes the logs of a pod live as long as the pod, whatever Nomad collects.
//
// It tells each agent which pods have an allocation on its client, and which of them are gone. The agent stores that. So
// a new leader learns from the agents where the logs are, and which pods were deleted meanwhile.
package logkeeper

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/workqueue"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/keptlogs"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	workers = 8
	// syncTimeout limits the requests for one client. What is left is done in the next round.
	syncTimeout = 30 * time.Second
	// warmUp is how long after its start a Keeper expects further agents to connect.
	warmUp = 10 * time.Second
)

// Options are all required.
type Options struct {
	Cluster string
	Kube    kubernetes.Interface
	Log     hclog.Logger
	// Send is the result of agents.KeepLogs, and Connected reports whether it can work.
	Send      func(ctx context.Context, client string, r keptlogs.Request) (keptlogs.Answer, error)
	Connected func(client string) bool
	// InUse reports whether the caches have a pod, or one of its jobs. Call [Keeper.Changed] when that ends.
	InUse func(types.UID) bool
	// Guarding reports whether the API server seems to have lost data.
	Guarding func() bool
	// Collect asks Nomad to delete an allocation from its client.
	Collect func(ctx context.Context, client, allocation string)
}

// Keeper keeps what the agents store equal to the pods that exist.
type Keeper struct {
	Options
	queue workqueue.TypedRateLimitingInterface[string] // of clients

	mu      sync.Mutex
	clients map[string]*client
	// warm is when [warmUp] ends. It is zero before [Keeper.Run].
	warm time.Time
}

type client struct {
	// connections counts those of the agent, and listed is the one during which it has listed its pods.
	connections, listed int
	pods                map[types.UID]entry
}

type entry struct {
	keptlogs.Pod
	// stored is true if the agent has the pod, and deleted if the pod is known to be gone.
	stored, deleted bool
}

// New returns a Keeper. Its work starts with [Keeper.Run].
func New(o Options) *Keeper {
	retries := workqueue.NewTypedItemExponentialFailureRateLimiter[string](time.Second, time.Minute)
	return &Keeper{Options: o, queue: workqueue.NewTypedRateLimitingQueue(retries), clients: map[string]*client{}}
}

func (k *Keeper) clientLocked(id string) *client {
	if k.clients[id] == nil {
		k.clients[id] = &client{listed: -1, pods: map[types.UID]entry{}}
	}
	return k.clients[id]
}

// Keep says that a pod has an allocation on a client.
func (k *Keeper) Keep(pod *corev1.Pod, client, allocation string) {
	want := keptlogs.Pod{Cluster: k.Cluster, Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID, Allocation: allocation}
	k.mu.Lock()
	defer k.mu.Unlock()
	if c := k.clientLocked(client); c.pods[pod.UID].Pod != want {
		c.pods[pod.UID] = entry{Pod: want}
		k.queue.Add(client)
	}
}

// AgentConnected says that an agent is new, or back.
func (k *Keeper) AgentConnected(client string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.clientLocked(client).connections++
	k.queue.Forget(client)
	k.queue.Add(client)
}

// ClientGone says that Nomad no longer has a client.
func (k *Keeper) ClientGone(client string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.clients, client)
}

// Deleted says that the watch has reported the deletion of a pod.
func (k *Keeper) Deleted(pod types.UID) {
	k.each(pod, func(_ string, e *entry) { e.deleted = true })
}

// Changed says that a pod may no longer be in use.
func (k *Keeper) Changed(pod types.UID) {
	k.each(pod, func(client string, _ *entry) { k.queue.Add(client) })
}

// each calls f for each client that has logs of a pod. There are several if the pod has moved before its start.
func (k *Keeper) each(pod types.UID, f func(client string, e *entry)) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for id, c := range k.clients {
		if e, ok := c.pods[pod]; ok {
			f(id, &e)
			c.pods[pod] = e
		}
	}
}

// Client returns the ID of the client that has the logs of the allocation in a pod's status, or "" if none is known.
func (k *Keeper) Client(ctx context.Context, pod *corev1.Pod) (id string) {
	for allocation := translate.AllocID(&pod.Status); ; {
		k.mu.Lock()
		warm := !k.warm.IsZero() && time.Now().After(k.warm)
		k.mu.Unlock()
		k.each(pod.UID, func(client string, e *entry) {
			if e.Allocation == allocation || id == "" && warm {
				id = client
			}
		})
		if id != "" || warm || !timeutil.Sleep(ctx, 50*time.Millisecond) {
			return id
		}
	}
}

// Run works until ctx ends. The caches of [Options.InUse] must be complete.
func (k *Keeper) Run(ctx context.Context) {
	k.mu.Lock()
	k.warm = time.Now().Add(warmUp)
	k.mu.Unlock()
	var wg sync.WaitGroup
	defer wg.Wait()
	for range workers {
		wg.Go(func() {
			for k.work(ctx) {
			}
		})
	}
	<-ctx.Done()
}

// Stop frees the queue, and lets [Keeper.Run] return.
func (k *Keeper) Stop() { k.queue.ShutDown() }

func (k *Keeper) work(ctx context.Context) bool {
	id, quit := k.queue.Get()
	if quit {
		return false
	}
	defer k.queue.Done(id)
	syncCtx, cancel := context.WithTimeout(ctx, syncTimeout)
	defer cancel()
	done, err := k.sync(syncCtx, id)
	if err != nil && ctx.Err() == nil && k.Connected(id) {
		k.Log.Warn("telling an agent whose logs to keep failed, retrying", "client", id, "error", err)
	}
	if done {
		k.queue.Forget(id)
	} else {
		k.queue.AddRateLimited(id)
	}
	return true
}

// sync tells one agent what it does not know. done is false if it must be repeated without a further call.
func (k *Keeper) sync(ctx context.Context, id string) (done bool, err error) {
	if !k.Connected(id) {
		return true, nil
	}
	// The pods that exist come first, because the search for the others can fail.
	if err := k.store(ctx, id); errors.Is(err, errors.ErrUnsupported) {
		k.ClientGone(id) // its logs go with their allocations
		return true, nil
	} else if err != nil {
		return false, err
	}
	return k.release(ctx, id)
}

// store sends the new pods. After a new connection, it sends all, and reads those of earlier leaders.
func (k *Keeper) store(ctx context.Context, id string) error {
	var r keptlogs.Request
	k.mu.Lock()
	c := k.clientLocked(id)
	connection := c.connections
	if c.listed != connection {
		r.List = k.Cluster
	}
	for _, e := range c.pods {
		if !e.stored || r.List != "" {
			r.Keep = append(r.Keep, e.Pod)
		}
	}
	k.mu.Unlock()
	if r.List == "" && len(r.Keep) == 0 {
		return nil
	}
	answer, err := k.Send(ctx, id, r)
	if err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	c.listed = connection
	for _, pod := range append(answer.Pods, r.Keep...) {
		if e, known := c.pods[pod.UID]; !known || e.Pod == pod {
			c.pods[pod.UID] = entry{Pod: pod, stored: true, deleted: e.deleted}
		}
	}
	return nil
}

// release lets the agent delete the logs of the pods that are gone.
func (k *Keeper) release(ctx context.Context, id string) (done bool, err error) {
	k.mu.Lock()
	c := k.clientLocked(id)
	pods := maps.Clone(c.pods)
	k.mu.Unlock()
	var r keptlogs.Request
	done = true
	for uid, e := range pods {
		if k.InUse(uid) {
			continue
		}
		if !e.deleted && err == nil {
			e.deleted, err = k.isGone(ctx, e.Pod)
		}
		if done = done && e.deleted; e.deleted {
			k.Deleted(uid)
			r.Release = append(r.Release, uid)
		}
	}
	if len(r.Release) == 0 {
		return done, err
	}
	answer, sendErr := k.Send(ctx, id, r)
	if sendErr != nil {
		return false, errors.Join(err, sendErr)
	}
	k.mu.Lock()
	for _, uid := range r.Release {
		if answer.Left[uid] == nil {
			delete(c.pods, uid)
		}
	}
	k.mu.Unlock()
	// Nobody else knows these allocations: their job was purged before the pod's deletion, or their client was down.
	for _, allocations := range answer.Left {
		for _, allocation := range allocations {
			k.Collect(ctx, id, allocation)
		}
	}
	return done && len(answer.Left) == 0, err
}

// isGone asks the API server for a pod that the caches lack. It can be on a Node that this leader does not serve.
func (k *Keeper) isGone(ctx context.Context, pod keptlogs.Pod) (bool, error) {
	if k.Guarding() {
		return false, nil
	}
	found, err := k.Kube.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return false, fmt.Errorf("read pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	return err != nil || found.UID != pod.UID, nil
}
