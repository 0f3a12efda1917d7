package agent

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/keeperapi"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/assume"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// kernelWorkload is a container in its pod's own kernel. Docker runs its stand-in, which passes on streams and signals.
type kernelWorkload struct {
	containerWorkload
	keeper keeperapi.Keeper
}

func (w kernelWorkload) ask(ctx context.Context, r keeperapi.Request) (reply keeperapi.Reply, _ []*os.File, _ error) {
	conn, err := w.keeper.Ask(r)
	if err != nil {
		return reply, nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	files, err := conn.Get(&reply)
	if reply.Booting {
		err = errors.New("the pod's kernel has not started")
	}
	return reply, files, errors.Join(err, reply.Err())
}

// Usage implements [workload]. The figures are those of the pod's kernel.
func (w kernelWorkload) Usage(ctx context.Context, network bool) (agentapi.Usage, error) {
	run := w.agent.runs.runsOf(w.keeper.Allocation)[w.name]
	if !run.Running() {
		return agentapi.Usage{}, errors.New("the container is not running")
	}
	reply, _, err := w.ask(ctx, keeperapi.Request{Op: keeperapi.OpUsage, ID: run.ID})
	got := reply.Usage
	u := agentapi.Usage{
		ID: run.ID, At: time.Now(), CPU: got.CPU, Periods: got.Periods, ThrottledPeriods: got.ThrottledPeriods,
		Throttled: got.Throttled, Memory: got.Memory, WorkingSet: got.WorkingSet, RSS: got.RSS, Cache: got.Cache,
		Faults: got.Faults, MajorFaults: got.MajorFaults,
	}
	if err != nil || !network {
		return u, err
	}
	pause, err := w.agent.runs.process(ctx, assume.SandboxName(w.keeper.Allocation))
	if err == nil {
		u.Interfaces, err = interfacesOf(pause.pid)
	}
	// The others lead to the pod's kernel, and have the same packets.
	u.Interfaces = slices.DeleteFunc(u.Interfaces, func(i agentapi.Interface) bool { return i.Name != "eth0" })
	return u, err
}

// SlowUsage implements [workload]. The kernel answers within the pod's CPU limit, which can be small.
func (kernelWorkload) SlowUsage() bool { return true }

// Dial implements [workload].
func (w kernelWorkload) Dial(ctx context.Context, _ *netdial.Namespace, port int) (halfCloser, error) {
	reply, files, err := w.ask(ctx, keeperapi.Request{Op: keeperapi.OpDial, Port: port})
	if err != nil || len(files) != 1 {
		return nil, errors.Join(errors.New("connect to the pod"), err)
	}
	defer files[0].Close()
	conn, err := net.FileConn(files[0])
	switch {
	case err != nil:
		return nil, err
	case reply.NoHalfClose:
		return &sandboxConn{Conn: conn}, nil
	}
	return conn.(halfCloser), nil
}

// noteLostKernel applies the start order again to the containers that have run in a kernel which the pod has lost. Their
// records do not change for that.
func (r *runs) noteLostKernel(name string) {
	allocation, lost := podruns.Allocation(name), false
	r.mu.Lock()
	for other, c := range r.containers {
		if c.Kernel != "" && !c.Rebooted && podruns.Allocation(other) == allocation && c.Kernel != r.Dir.Kernel(allocation) {
			c.Rebooted, c.markedDone, lost = true, false, true
			c.version++
		}
	}
	if lost {
		r.notifyLocked()
	}
	r.mu.Unlock()
	if lost {
		r.event(name, agentapi.Event{
			Warning: true, Reason: reasonSandboxChanged, Message: "The pod's kernel has ended: " + keeperapi.Of(allocation).Cause(),
		})
	}
}
