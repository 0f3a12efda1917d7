package vmimage

import (
	"os"
	"path/filepath"
	"slices"
	"time"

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

// Remove deletes the image of a source, unless a VM has it, or has asked for it within the last minute. Several sources
// can have one image. keep is as for [Cache.RemoveUnused].
func (c *Cache) Remove(key imageapi.Key, keep []string) {
	if path := c.pathOf(key); !slices.Contains(keep, path) {
		c.evict(path, time.Minute)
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
