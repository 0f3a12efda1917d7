package accelerator

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"
	"k8s.io/client-go/util/workqueue"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/invalidjob"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/kvmtest"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

const (
	// A test without a result is repeated after a time that doubles between these.
	firstRetry, lastRetry = 10 * time.Second, 10 * time.Minute
	// resultDelay is how long a client can take to tell Nomad's servers of its new metadata.
	resultDelay = 20 * time.Second
	// atOnce is the number of clients under test. A full one has its turn for [startTimeout].
	atOnce = 8
)

// Finder finds the Nomad clients on which KVM works.
type Finder struct {
	Nomad   *api.Client
	Clients *nomadclients.Clients
	// Agents say when a client needs another test.
	Agents kvmtest.Agents
	// Cluster is the ID of the Kubernetes cluster.
	Cluster string
	// Pools selects the clients on which to test KVM.
	Pools []Pool
	Log   hclog.Logger
}

// Pool describes the Nomad clients that belong to one virtual node.
type Pool struct {
	// Namespace is the Nomad namespace for the jobs that test KVM.
	Namespace string
	// Contains reports whether a client is in the pool and ready.
	Contains func(nomadclients.ClientInfo) bool
}

// Run tests each client whose accelerator is unknown or may have changed. It returns when ctx ends.
func (f *Finder) Run(ctx context.Context) {
	clientsChanged, stop := f.Clients.Subscribe()
	defer stop()
	var running sync.WaitGroup
	defer running.Wait()
	testing := 0
	retries := workqueue.NewTypedItemExponentialFailureRateLimiter[string](firstRetry, lastRetry)
	// pausedUntil has each client that is under test, or was lately. It is zero during the test.
	pausedUntil := map[string]time.Time{}
	type pause struct {
		client string
		length time.Duration
	}
	ended := make(chan pause, atOnce)
	for {
		_, _, agentsChanged := f.Agents.State("")
		var next <-chan time.Time
		for id, until := range pausedUntil {
			if !until.IsZero() && time.Now().After(until) {
				delete(pausedUntil, id)
			} else {
				next = time.After(firstRetry / 2)
			}
		}
		for _, c := range f.Clients.List() {
			t, due := f.testOf(c)
			if _, paused := pausedUntil[c.ID]; paused || !due || testing == atOnce {
				continue
			}
			testing++
			pausedUntil[c.ID] = time.Time{}
			running.Go(func() {
				if err := t.run(ctx); err != nil && ctx.Err() == nil {
					f.Log.Warn("testing KVM on a client failed", "client", c.Name, "error", err)
					ended <- pause{c.ID, retries.When(c.ID)}
					return
				}
				retries.Forget(c.ID)
				ended <- pause{c.ID, resultDelay}
			})
		}
		select {
		case <-ctx.Done():
			return
		case p := <-ended:
			testing--
			pausedUntil[p.client] = time.Now().Add(p.length)
		case <-clientsChanged:
		case <-agentsChanged:
		case <-next:
		}
	}
}

// testOf returns the test that a client needs. It must belong to one of f.Pools, and have qemu and the agent.
func (f *Finder) testOf(c nomadclients.ClientInfo) (t test, due bool) {
	state, connected, _ := f.Agents.State(c.ID)
	if !c.QEMU || !connected || !kvmtest.In(c.Meta).Due(c.Accelerator, state) {
		return t, false
	}
	for _, p := range f.Pools {
		if p.Contains(c) {
			return test{f, c, p.Namespace, state}, true
		}
	}
	return t, false
}

// A test finds the accelerator of one client.
type test struct {
	*Finder
	client           nomadclients.ClientInfo
	namespace, state string
}

// run stores the result. Only a guest that fails with KVM and works with emulation proves that the client lacks KVM.
func (t test) run(ctx context.Context) error {
	r := kvmtest.Record{Result: translate.AcceleratorTCG, State: t.state}
	if t.client.Arch != "amd64" {
		r.Error = "VMs are x86-64, but the client is not"
		return t.store(ctx, r)
	}
	var err error
	if r.Error, err = t.try(ctx, translate.AcceleratorKVM); err != nil {
		if invalidjob.Is(err) && t.client.Accelerator == "" { // no VM waits for a test that is impossible
			r.State, r.Error = "", "Nomad refuses the job of the test: "+oneLine(err.Error())
			err = errors.Join(err, t.store(ctx, r))
		}
		return err
	} else if r.Error == "" {
		r.Result = translate.AcceleratorKVM
		return t.store(ctx, r)
	}
	failure, err := t.try(ctx, translate.AcceleratorTCG)
	if err != nil {
		return err
	} else if failure == "" {
		return t.store(ctx, r)
	}
	r = kvmtest.In(t.client.Meta) // the test stays due
	r.Error, r.Broken = failure, true
	return errors.Join(errors.New("qemu runs no guest: "+failure), t.store(ctx, r))
}

// try returns why the guest has failed with an accelerator, or "".
func (t test) try(ctx context.Context, accelerator string) (failure string, err error) {
	g := guest{t.Nomad, t.Cluster, t.namespace, t.client.ID, t.client.Pool, accelerator}
	failure, err = g.run(ctx, func(allocation string) string {
		ctx, cancel := context.WithTimeout(ctx, writeTimeout)
		defer cancel()
		return t.Agents.Output(ctx, t.client.ID, allocation)
	})
	return oneLine(failure), err
}

// oneLine makes a text fit into a client's metadata.
func oneLine(text string) string {
	return fmt.Sprintf("%.300s", printable.Line(strings.Join(strings.Fields(text), " ")))
}

// store writes a record into the client's metadata, and its result unless that is an earlier one.
func (t test) store(ctx context.Context, r kvmtest.Record) error {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	q := (&api.QueryOptions{}).WithContext(ctx)
	now, err := t.Nomad.Nodes().Meta().Read(t.client.ID, q)
	if err != nil {
		return err
	} else if set := now.Meta[translate.AcceleratorMeta]; set != "" && set != t.client.Accelerator {
		return nil // an operator has set it during the test
	}
	meta := map[string]*string{kvmtest.Meta: new(r.String())}
	if !r.Broken {
		meta[translate.AcceleratorMeta] = &r.Result
		t.Log.Info("tested KVM on a client", "client", t.client.Name, "works", r.Error == "", "cause", r.Error)
	}
	_, err = t.Nomad.Nodes().Meta().Apply(&api.NodeMetaApplyRequest{NodeID: t.client.ID, Meta: meta}, q)
	return err
}
