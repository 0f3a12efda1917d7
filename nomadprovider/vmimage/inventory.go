package vmimage

import (
	"os"
	"path/filepath"
	"slices"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
)

// Images returns the cached images, once for each of their sources.
func (c *Cache) Images() (all []imageapi.Image) {
	for _, path := range c.byAge(names) {
		key := imageapi.Key(filepath.Base(path))
		if info, err := os.Stat(c.pathOf(key)); err == nil {
			all = append(all, imageapi.Image{Keys: []imageapi.Key{key}, Bytes: info.Size()})
		}
	}
	return all
}

// Remove forgets a source. It deletes the image with its last source, unless a VM has it. keep is as for
// [Cache.RemoveUnused].
func (c *Cache) Remove(key imageapi.Key, keep []string) {
	path := c.pathOf(key)
	shares := func(other imageapi.Image) bool { return other.Keys[0] != key && c.pathOf(other.Keys[0]) == path }
	if slices.ContainsFunc(c.Images(), shares) || !slices.Contains(keep, path) && c.evict(path, handOver) {
		_ = os.Remove(filepath.Join(c.dir, names, filepath.Base(string(key)))) // a name that stays does no harm
	}
}

// pathOf returns "" for an unknown source.
func (c *Cache) pathOf(key imageapi.Key) string {
	r := readRecord(filepath.Join(c.dir, names, filepath.Base(string(key))))
	if r == nil {
		return ""
	}
	return filepath.Join(c.dir, images, filepath.Base(r.Image))
}
