package mounter

import (
	"os"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

func TestDamagedRecordCountsAsMissing(t *testing.T) {
	powercut.Damages(t, func(t *testing.T, damage func(string)) {
		c := newClient(t)
		v := c.newVolume("v")
		target := c.mount("a", v)
		c.kill()
		must(t, unbind(target), unbind(c.root.Staging(v.ID)), os.RemoveAll(c.path("run")))
		damage(target + recordExt)
		c.startAgent()
		c.groupOf(c.mount("a", v))
		c.unmount("a")
		c.wantNothingLeft()
	})
}
