package hostcheck

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"

	"github.com/google/nftables"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// Tap returns a warning if this machine has qemu, but cannot give VMs the network tap. It needs root.
func Tap() []report.Check {
	if _, err := exec.LookPath(qemu); err != nil {
		return nil
	}
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread and its namespace end with this goroutine
		result <- tryTap()
	}()
	err := <-result
	if err == nil {
		return nil
	}
	return []report.Check{{Where: "this machine", What: TapCheck, Result: report.Warn, Found: err.Error(),
		Breaks: "VMs with this network do not start", Remedy: TapRemedy}}
}

// tryTap uses the features, because the kernel loads its modules only then.
func tryTap() error {
	tun, err := os.OpenFile("/dev/net/tun", os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer tun.Close()
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("create a network namespace: %w", err)
	}
	var c nftables.Conn
	c.AddChain(&nftables.Chain{
		Table: c.AddTable(&nftables.Table{Family: nftables.TableFamilyBridge, Name: "trial"}), Name: "trial",
		Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward, Priority: nftables.ChainPriorityFilter,
	})
	if err := c.Flush(); err != nil {
		return fmt.Errorf("nftables for bridges: %w", err)
	}
	return nil
}
