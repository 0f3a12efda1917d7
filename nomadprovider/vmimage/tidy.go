package vmimage

import (
	"context"
	"slices"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

// Tidy deletes what nobody can use any more, each minute until ctx ends: the partial files of killed processes, and the
// images that their sources have replaced. keep returns the paths of the images that VMs refer to.
func (c *Cache) Tidy(ctx context.Context, keep func() []string) {
	for c.tidy(keep); timeutil.Sleep(ctx, time.Minute); {
		c.tidy(keep)
	}
}

func (c *Cache) tidy(keep func() []string) {
	c.cleanUp()
	replaced := c.byAge(images)
	for _, image := range c.Images() {
		current := c.pathOf(image.Keys[0])
		replaced = slices.DeleteFunc(replaced, func(path string) bool { return path == current })
	}
	if len(replaced) == 0 {
		return
	}
	linked := keep()
	for _, path := range replaced {
		if !slices.Contains(linked, path) {
			c.evict(path, minImageAge)
		}
	}
}
