package podruntime

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/runcpath"
)

// inRunc is the [isolation] of a container that uses the client's kernel.
type inRunc struct{ *call }

// What a helper needs together with runc.
const (
	runcMemory    = 32 << 20
	runcProcesses = 64
)

func (c inRunc) underlying() (path string, args []string, err error) {
	path, err = runcpath.Find(c.next)
	return path, c.args, err
}

func (c inRunc) holdClaims(h *claimlock.Holder) (releasable bool) {
	h.Bundle = c.bundle // until containerd deletes it
	return true
}

func (c inRunc) describe(m *metadata) { m.OOMCounter = c.oomCounter() }

func (c inRunc) execute(process object, m metadata) error {
	return errors.Join(giveStreams(m.RootID), c.passInMemory(process))
}

func (c inRunc) ended(m metadata) (oomKilled bool, err error) { return c.oomKilled(m.OOMCounter), nil }

func (c inRunc) prepare(d draft, pod *pod) error {
	if err := maskPaths(d.spec); err != nil {
		return err
	}
	if err := pod.setUpIPv6(podAllocation(cmp.Or(d.logs.Allocation, c.bundle), d.want)); err != nil {
		return fmt.Errorf("set up IPv6 in the pod's network namespace: %w", err)
	}
	return nil
}

func (c inRunc) enclose(d draft, pod *pod) error {
	if err := c.joinUsers(d, pod); err != nil {
		return err
	}
	return d.host.setScopeProperties(d.spec, d.mounts, c.hasOOMPolicy)
}

func (inRunc) helperNeeds() (memory, processes int64) { return runcMemory, runcProcesses }

func (inRunc) sleeperSign(pidFile string) string {
	pid, _ := os.ReadFile(pidFile) // after an error, there is nothing to wait for
	return "/proc/" + strings.TrimSpace(string(pid)) + "/comm"
}

// runc stores no environment, and the client sees its processes.

func (inRunc) admit(draft, *pod) error         { return nil }
func (inRunc) keepStateInMemory() error        { return nil }
func (inRunc) prepareExec()                    {}
func (inRunc) sleeperMounts() ([]mount, error) { return nil, nil }
