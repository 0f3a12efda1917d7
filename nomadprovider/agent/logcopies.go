package agent

import (
	"context"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logread"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
)

// logCopies writes the copies of logs that log agents read.
type logCopies struct {
	ctx      context.Context // ends with the agent
	exporter logread.Exporter
}

// startLogCopies continues the copies of all logs of a client, also of those whose allocation is gone.
func startLogCopies(ctx context.Context, allocations string, log hclog.Logger) *logCopies {
	c := &logCopies{ctx: ctx, exporter: logread.Exporter{Warn: func(l logfiles.Log, err error) {
		log.Warn("copying a container's log for log agents failed, retrying", "log", l, "error", err)
	}}}
	go func() {
		names, err := podlogs.System.Names(allocations)
		if err != nil {
			log.Warn("listing logs failed", "error", err)
		}
		for _, name := range names {
			c.add(name)
		}
	}()
	return c
}

// add copies the logs of a container. The agent can have missed the start of the previous run.
func (c *logCopies) add(name string) {
	for _, l := range logsOf(name) {
		go c.exporter.Export(c.ctx, l)
	}
}

// logsOf returns the logs of a container's current and previous run, as far as they exist.
func logsOf(name string) (all []logfiles.Log) {
	for _, previous := range []bool{false, true} {
		if path, _, err := podlogs.System.Find(name, previous); err == nil {
			all = append(all, logfiles.Log(path))
		}
	}
	return all
}
