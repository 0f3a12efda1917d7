package agent

import (
	"context"
	"errors"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/reconnect"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
)

// keepLogs starts r.logs and r.copies, which work until ctx ends.
func (r *runs) keepLogs(ctx context.Context) (err error) {
	r.logs, err = logfiles.NewKeeper(func(log logfiles.Log, err error) {
		r.Log.Warn("preserving a container's log failed", "log", log, "error", err)
	})
	if err != nil {
		return err
	}
	r.copies = startLogCopies(ctx, r.Allocations, r.Log)
	go func() {
		if err := r.logs.Run(ctx); err != nil {
			r.Log.Error("watching logs failed, a power cut can lose more of them", "error", err)
		}
	}()
	return nil
}

// preserve protects the log and the network of a new run against a power cut. The start does not wait for it.
func (r *runs) preserve(name string, run podruns.Run) {
	var err error
	if log, _, missing := podlogs.System.Find(run.Log, false); missing == nil && r.logs != nil {
		// An earlier agent may have stopped before it could complete a container's log. A VM has no DockerImage.
		ended := run.DockerImage != "" && logfiles.Log(log).Engine() == ""
		r.logs.Add(logfiles.Log(log))
		r.copies.add(run.Log)
		if err = fsync.Path(string(podlogs.System)); ended {
			err = errors.Join(err, logfiles.Log(log).Complete())
		}
	}
	if run.Running() && run.Address != "" {
		err = errors.Join(err, reconnect.Sync(podruns.Allocation(name), run.Address))
	}
	if err != nil {
		r.Log.Warn("syncing a container's files failed", "container", name, "error", err)
	}
}
