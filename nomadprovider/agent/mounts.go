package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"strings"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mountdirs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/mounter"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podmount"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
)

// The pauses between two checks of a mount, and of the plugins.
const mountInterval, pluginInterval = 5 * time.Second, 2 * time.Second

func (a *Agent) startMounts(ctx context.Context) error {
	a.mounts = mounter.Manager{
		Allocations: a.Allocations, States: mountdirs.System, Plugins: podmount.Plugins, Interval: mountInterval,
		Log: a.Log, Changed: a.runs.mountsChanged,
		Local: a.openForPod,
		Warn: func(pod, reason, message string) {
			a.runs.publish(agentapi.Change{
				Log: runtimespec.LogName("", "", pod, ""), Event: &agentapi.Event{Warning: true, Reason: reason, Message: message},
			})
		},
	}
	return a.mounts.Start(ctx)
}

// volumeDir returns where the VM has a local or a shared volume.
func (m *podVM) volumeDir(name string) (string, error) {
	allocations, allocation := filepath.Dir(filepath.Dir(m.dir)), filepath.Base(filepath.Dir(m.dir))
	switch {
	case podmount.IsShared(name):
		return mountdirs.Beside(allocations).Target(allocation, name), nil
	case validVolume.MatchString(name):
		return podfiles.Persistent(allocations, name), nil
	}
	return "", fmt.Errorf("invalid volume name %q", name)
}

func (a *Agent) serveMount(w http.ResponseWriter, r *http.Request) {
	var want podmount.Request
	p, err := podOf(r)
	if err := errors.Join(err, readRequest(r, &want)); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
	} else if err := a.mounts.Set(p.allocation, want); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (a *Agent) serveUnmount(w http.ResponseWriter, r *http.Request) {
	if err := a.mounts.Unmount(r.Context(), r.URL.Query().Get(agentapi.UIDParam)); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

func (a *Agent) serveDrivers(w http.ResponseWriter, r *http.Request) {
	for last := ""; r.Context().Err() == nil; timeutil.Sleep(r.Context(), pluginInterval) {
		if line := strings.Join(a.mounts.Plugins.Healthy(r.Context()), ",") + "\n"; line != last && r.Context().Err() == nil {
			last = line
			fmt.Fprint(w, line)
			_ = http.NewResponseController(w).Flush() // after a failure, the context ends
		}
	}
}

// mountsChanged reports a dead mount of an allocation, or lets its containers start.
func (r *runs) mountsChanged(allocation string) {
	if state, _ := mountdirs.System.Read(allocation); state.Lost != "" {
		r.mu.Lock()
		r.lostMounts[allocation] = state.Lost
		for name, c := range r.containers {
			if podruns.Allocation(name) == allocation {
				c.version++
			}
		}
		r.notifyLocked()
		r.mu.Unlock()
	}
	r.allowStarts(r.ctx, allocation)
}

// claimStats returns the latest measurement of an [agentapi.UsageTarget.Claim], or nil.
func (a *Agent) claimStats(claim, namespace string) *agentapi.ClaimStats {
	if size, _ := a.store().Size(claim); size > 0 { // other kinds of claims yield an error
		return measureSized(a.claimPath(claim))
	}
	if !podmount.IsShared(claim) {
		return a.claims.latest(a.claimPath(claim), namespace)
	}
	u := a.mounts.Usage(claim)
	if u == nil {
		return nil
	}
	return &agentapi.ClaimStats{
		At: u.At, Used: agentapi.Amount{Bytes: u.Bytes - u.FreeBytes, Inodes: u.Inodes - u.FreeInodes},
		On: agentapi.FileSystem{
			Bytes:  agentapi.Space{Total: u.Bytes, Available: u.AvailableBytes},
			Inodes: agentapi.Space{Total: u.Inodes, Available: u.FreeInodes},
		},
	}
}
