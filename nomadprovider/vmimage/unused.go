package vmimage

import (
	"slices"
	"time"
)

// handOver is how long an image may be without a lock between its download and its first use.
const handOver = 5 * time.Second

// RemoveUnused deletes all images that nobody has locked, except the paths in keep. It returns their number.
func (c *Cache) RemoveUnused(keep []string) (removed int) {
	for _, path := range c.byAge(images) {
		if !slices.Contains(keep, path) && c.evict(path, handOver) {
			removed++
		}
	}
	c.cleanUp()
	return removed
}
