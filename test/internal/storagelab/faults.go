package storagelab

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"syscall"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/storagelab/weedcsi"
)

// In this file, a node is the name of a Nomad client or of the regular node.

// Mounted reports whether a node has a living mount of a volume.
func (l *Lab) Mounted(node, handle string) bool {
	return weedcsi.MountProcess(l.dir(node), handle) != 0
}

// Calls returns the names of the successful CSI calls for a volume on a node, in order.
func (l *Lab) Calls(node, handle string) (methods []string) {
	log, _ := os.ReadFile(l.logFile(node)) // missing before the plugin's start
	for line := range strings.Lines(string(log)) {
		if f := strings.Fields(line); len(f) == 4 && f[2] == handle && f[3] == "ok" {
			methods = append(methods, f[1])
		}
	}
	return methods
}

// KillMount kills the process behind a mount. Each access then fails with ENOTCONN.
func (l *Lab) KillMount(node, handle string) error {
	return l.signalMount(node, handle, syscall.SIGKILL)
}

// HangMount makes each access to one mount wait.
func (l *Lab) HangMount(node, handle string) (resume func(), err error) {
	return hang(func(s syscall.Signal) error { return l.signalMount(node, handle, s) })
}

// HangServer makes SeaweedFS accept connections, but answer nothing.
func (l *Lab) HangServer() (resume func(), err error) {
	return hang(func(s syscall.Signal) error { return l.cluster.Signal(server, s) })
}

func hang(signal func(syscall.Signal) error) (resume func(), err error) {
	resume = sync.OnceFunc(func() { _ = signal(syscall.SIGCONT) }) // the process may have been killed
	return resume, signal(syscall.SIGSTOP)
}

func (l *Lab) signalMount(node, handle string, s syscall.Signal) error {
	pid := weedcsi.MountProcess(l.dir(node), handle)
	if pid == 0 {
		return fmt.Errorf("volume %s is not mounted on %s", handle, node)
	}
	return syscall.Kill(pid, s)
}
