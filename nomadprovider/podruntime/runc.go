package podruntime

import (
	"cmp"
	"fmt"
	"os"
	"strings"
)

// inRunc is the [isolation] of a container that uses the client's kernel.
type inRunc struct{ *call }

// What a helper needs together with runc.
const (
	runcMemory    = 32 << 20
	runcProcesses = 64
)

func (c inRunc) underlying() (path string, args []string, err error) {
	path, err = find(c.next)
	return path, c.args, err
}

func (c inRunc) prepare(d draft, pod *pod) error {
	if err := maskPaths(d.spec); err != nil {
		return err
	}
	if err := pod.setUpIPv6(podAllocation(cmp.Or(d.logs.Allocation, c.bundle), d.want)); err != nil {
		return fmt.Errorf("set up IPv6 in the pod's network namespace: %w", err)
	}
	return nil
}

func (c inRunc) enclose(d draft, _ *pod) error {
	return d.host.setScopeProperties(d.spec, d.mounts, c.hasOOMPolicy)
}

func (inRunc) helperNeeds() (memory, processes int64) { return runcMemory, runcProcesses }

func (inRunc) sleeperSign(pidFile string) string {
	pid, _ := os.ReadFile(pidFile) // after an error, there is nothing to wait for
	return "/proc/" + strings.TrimSpace(string(pid)) + "/comm"
}

// runc stores no environment, and the client sees its processes.

func (inRunc) keepStateInMemory() error        { return nil }
func (inRunc) created(string) error            { return nil }
func (inRunc) prepareExec()                    {}
func (inRunc) forget(string) error             { return nil }
func (inRunc) sleeperMounts() ([]mount, error) { return nil, nil }
