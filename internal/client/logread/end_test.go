package logread

import (
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/logfiles"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/lognotice"
)

// Docker can write after the runtime's call, for example all that a short container has printed.
func TestPowerCutAfterLateLines(t *testing.T) {
	c := newContainer(t, t.TempDir())
	c.keep()
	c.must(c.log.Detach())
	c.print("the reason of the crash")
	// The journal would have the removal of the mark after 5 seconds. The data needs up to 35, so the file is empty.
	c.must(os.Truncate(c.engine, 0))
	c.reboot()
	c.remove()
	c.want(all, lognotice.PowerCut)
}

func TestKeeperCompletesLog(t *testing.T) {
	for name, end := range map[string]func(*container){
		"closed":  func(c *container) { c.must(c.log.Detach(), c.file.Close()) },
		"no call": (*container).remove,
	} {
		t.Run(name, func(t *testing.T) {
			c := newContainer(t, t.TempDir())
			c.keep()
			c.print("1")
			end(c)
			c.await("the log is complete", func() bool {
				_, err := os.Lstat(filepath.Join(filepath.Dir(string(c.log)), ".0.open"))
				return err != nil
			})
			c.reboot()
			c.want(all, "1")
		})
	}
}

// The agent is of an earlier release, or has stopped.
func TestNoNoticeWithoutKeeper(t *testing.T) {
	for _, stopped := range []bool{false, true} {
		c := newContainer(t, t.TempDir())
		if stopped {
			k, err := logfiles.NewKeeper(func(_ logfiles.Log, err error) { t.Error(err) })
			c.must(err)
			k.Add(c.log)
			ctx, stop := context.WithCancel(t.Context())
			stop()
			c.must(k.Run(ctx))
		}
		c.print("1")
		c.must(c.log.Detach())
		c.reboot()
		c.remove()
		c.want(all, "1")
	}
}
