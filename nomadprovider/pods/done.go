package pods

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podagents"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/pods/internal/pass"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// reportDone tells the agent what only Nomad has seen, so that the right containers start:
//   - The exit code of a container, if the agent has missed it.
//   - That the next container need not wait for one that Nomad could not start, or for an init container that has
//     succeeded without a record.
func (dv *deliverer) reportDone(ctx context.Context, p *pass.Pass) (time.Duration, error) {
	if p.Alloc == nil || p.Alloc.ClientTerminalStatus() || p.Driver != translate.DriverDocker {
		return 0, nil
	}
	var errs []error
	once := func(key string, send func() error) {
		if slices.Contains(dv.sentTo(p).Done, key) {
			return
		}
		err := send()
		if errs = append(errs, err); err == nil {
			dv.sent.Update(p.Pod.UID, p.Alloc.ID, func(r *podagents.Record) { r.Done = append(r.Done, key) })
		}
	}
	last := len(pass.ContainersOf(p.Pod)) - 1
	for i, k := range p.Containers {
		if exit, known := k.LastExit(); known && k.Run.Last().Code == nil {
			code := agentapi.ExitCode{Container: k.Name(), ID: k.Run.Last().ID, Code: exit.Code}
			once(code.ID, func() error { return dv.agents.SetExitCode(ctx, k.Alloc.NodeID, code) })
		}
		refused := k.StartFailed() || k.Run.BusyClaim != "" // the agent of the third release only reports the latter
		if i < last && (k.SucceededUnseen() || !k.Init && translate.BlocksNext(p.Pod, i, p.Driver) && refused) {
			once(k.Task, func() error { return dv.agents.Done(ctx, k.Alloc.NodeID, k.Name()) })
		}
	}
	return 0, errors.Join(errs...)
}
