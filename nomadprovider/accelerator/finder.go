package accelerator

import (
	"context"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nomadclients"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// retryInterval is the minimum time before a client is tested again, if its last test gave no result.
const retryInterval = 10 * time.Minute

// Finder finds the Nomad clients on which KVM works. It tests one client at a time.
type Finder struct {
	Nomad   *api.Client
	Clients *nomadclients.Clients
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

// Run tests each client whose accelerator is unknown. It returns when ctx ends or when the Nomad token
// lacks a permission for the test.
func (f *Finder) Run(ctx context.Context) {
	changed, stop := f.Clients.Subscribe()
	defer stop()
	tested := map[string]time.Time{}
	for {
		for _, c := range f.Clients.List() {
			if ctx.Err() != nil {
				return
			}
			namespace, ok := f.namespace(c)
			if !ok || time.Since(tested[c.ID]) < retryInterval {
				continue
			}
			tested[c.ID] = time.Now()
			if !f.testClient(ctx, c, namespace) {
				return
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		case <-time.After(retryInterval / 10):
		}
	}
}

// namespace returns the Nomad namespace for a client's test job. It returns false if the client needs no test. A client
// needs a test if it belongs to one of f.Pools, has qemu, and has no result yet. Only amd64 clients are tested, because
// the test guest needs a PC BIOS.
func (f *Finder) namespace(c nomadclients.ClientInfo) (name string, ok bool) {
	if !c.QEMU || c.Accelerator != "" || c.Arch != "amd64" {
		return "", false
	}
	for _, p := range f.Pools {
		if p.Contains(c) {
			return p.Namespace, true
		}
	}
	return "", false
}

// testClient tests KVM on a client and stores the result. It returns false if the Nomad token lacks a permission, so
// that the caller stops testing.
func (f *Finder) testClient(ctx context.Context, c nomadclients.ClientInfo, namespace string) bool {
	works, err := Supports(ctx, f.Nomad, f.Cluster, namespace, c.ID, c.Pool, translate.AcceleratorKVM)
	if err == nil {
		err = store(ctx, f.Nomad, c.ID, works)
	}
	switch {
	case ctx.Err() != nil:
	case connect.Denied(err):
		f.Log.Info("cannot test KVM on clients, using tcg: allow the Nomad token to submit jobs and to write client "+
			"metadata (node write), or set metadata "+translate.AcceleratorMeta+" in the configuration of the clients",
			"error", err)
		return false
	case err != nil:
		f.Log.Warn("testing KVM on a client failed", "client", c.Name, "error", err)
	default:
		f.Log.Info("tested KVM on a client", "client", c.Name, "works", works)
	}
	return true
}
