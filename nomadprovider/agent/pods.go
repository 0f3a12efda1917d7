package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/podfs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/probes"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vm"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/vmnet"
)

// validAllocation matches the IDs of Nomad allocations.
var validAllocation = regexp.MustCompile(`^[a-f0-9-]{36}$`)

// writeVolumes handles a request to write the files of a pod's volumes and a VM's disks. Containers that need these
// files wait until one such request has succeeded.
func (a *Agent) writeVolumes(w http.ResponseWriter, r *http.Request) {
	p, err := podOf(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	err = a.write(r.Context(), p, r.Body)
	if err == nil || errors.Is(err, podfs.ErrFull) && exists(podfiles.Dir(p.allocation)) { // the rest was written
		err = errors.Join(err, a.runs.inputsChanged(r.Context(), p.allocation))
	}
	if err != nil {
		a.Log.Warn("writing volumes failed", "allocation", p.allocation, "error", err)
		code := http.StatusInternalServerError
		if errors.As(err, new(*imageError)) {
			code = agentapi.StatusNoImage
		}
		http.Error(w, err.Error(), code)
	}
}

// pod identifies a pod on this client.
type pod struct {
	allocation string
	host       bool // true if the pod uses the host network
}

func podOf(r *http.Request) (p pod, err error) {
	q := r.URL.Query()
	p = pod{q.Get(agentapi.AllocationParam), q.Get(agentapi.HostParam) == "true"}
	if !validAllocation.MatchString(p.allocation) {
		err = fmt.Errorf("invalid allocation ID %q", p.allocation)
	}
	return p, err
}

func (a *Agent) write(ctx context.Context, p pod, list io.Reader) error {
	lock, _ := a.writing.LoadOrStore(p.allocation, &sync.Mutex{})
	lock.(*sync.Mutex).Lock()
	defer lock.(*sync.Mutex).Unlock()
	u, err := a.shares().files.Begin(p.allocation, filepath.Join(a.Allocations, p.allocation))
	if err != nil {
		return err
	}
	if u.Shared != nil {
		a.Log.Warn("pod gets no tmpfs of its own", "allocation", p.allocation, "reason", u.Shared)
	}
	u.SetNamespace(a.runs.namespaceOf(p.allocation)) // a job of the first layout has no inputs that name it
	return u.End(a.writeTo(ctx, p, u, list))
}

// writeTo reads a pod's files from list and writes them.
func (a *Agent) writeTo(ctx context.Context, p pod, u *podfs.Update, list io.Reader) error {
	var own *podVM
	var asked *agentapi.VM
	w := &writer{
		root: u.Dir, room: u,
		prepareVM: func(ctx context.Context, v *agentapi.VM) (err error) {
			asked = v
			own, err = a.beginVM(tenant.With(ctx, tenant.OfLog(v.Log)), p, v)
			return err
		},
		disk: func(ctx context.Context, e *agentapi.Entry) (string, error) {
			if own == nil {
				return "", errors.New("invalid list of files: a disk without a VM before it")
			}
			if err := a.prepareBase(tenant.With(ctx, tenant.OfLog(asked.Log)), own, asked, e); err != nil {
				return "", err
			}
			return own.disk(*e, u.Dir, podfiles.Dir(p.allocation))
		},
		beginDisk: func(e agentapi.Entry) (vm.Files, error) { return own.MakeDisk(e) },
	}
	a.runs.stamps.Delete(p.allocation)
	err := w.write(ctx, list)
	if err == nil {
		a.runs.stamps.Store(p.allocation, w.stamp)
	}
	if own != nil {
		own.Changed()
	}
	return err
}

// dialIn returns a function that opens connections from inside a pod's network namespace. In the pod of a VM, a
// connection to a loopback address goes to the guest; see [vmnet.DialAddress].
func dialIn(n *netdial.Namespace) probes.Dial {
	return func(ctx context.Context, kind, address string) (net.Conn, error) {
		return n.Dial(func() (net.Conn, error) {
			if n != nil {
				address = vmnet.DialAddress(address)
			}
			return probes.Direct(ctx, kind, address)
		})
	}
}

// checkNetwork fails if a pod has no network.
func (a *Agent) checkNetwork(ctx context.Context, p pod) error {
	n, err := a.network(ctx, p)
	return errors.Join(err, n.Close())
}

// network returns the network namespace of a pod, or nil if it uses the host network. Probes and port forwarding
// connect from this namespace, so that pod authors cannot reach the client's local services.
func (a *Agent) network(ctx context.Context, p pod) (*netdial.Namespace, error) {
	if p.host {
		return nil, nil
	}
	for _, own := range []string{podns.Of(p.allocation).Namespace("net"), filepath.Join(assume.NetworkNamespaces, p.allocation)} {
		if _, err := os.Stat(own); err == nil {
			return netdial.Open(own)
		}
	}
	c, err := a.Docker.ContainerInspect(ctx, assume.SandboxName(p.allocation), client.ContainerInspectOptions{})
	if errdefs.IsNotFound(err) || err == nil && (c.Container.State == nil || c.Container.State.Pid == 0) {
		return nil, errors.New("the pod has no network")
	}
	if err != nil {
		return nil, err
	}
	return netdial.Open(fmt.Sprintf("/proc/%d/ns/net", c.Container.State.Pid))
}
