package vmimage

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
)

const (
	// highThreshold is the usage of the file system, in percent, above which images are evicted. It is the default of
	// the kubelet's imageGCHighThresholdPercent (pkg/kubelet/apis/config/v1beta1/defaults.go).
	highThreshold = 85
	// minImageAge is how long an unlocked image stays in the cache after it was last requested. This gives a restarted
	// agent time to lock the images of its VMs again.
	minImageAge = time.Hour
	// minPartialAge is how long cleanUp keeps an unfinished download after its last write. A running download is also
	// protected by a file lock (see Cache.newPartial).
	minPartialAge = time.Minute
	// evictStep is for files of unknown size. The cache frees space for this many bytes at a time.
	evictStep = 64 << 20
)

// usage is the total size and the available space of a file system, in bytes.
type usage struct{ total, free int64 }

func statfs(dir string) (usage, error) {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); err != nil {
		return usage{}, err
	}
	return usage{total: int64(s.Blocks) * s.Bsize, free: int64(s.Bavail) * s.Bsize}, nil
}

// fits reports whether the file system is at most highThreshold percent full after adding `need` bytes.
func (u usage) fits(need int64) bool {
	return need <= u.free && (u.total-u.free+need)/100 <= u.total/100*highThreshold/100
}

// ensureSpace frees space for a new file of `need` bytes. It deletes unused images, least recently requested first,
// until the disk would be at most highThreshold percent full.
func (c *Cache) ensureSpace(ctx context.Context, need int64) error {
	lock, err := filelock.Exclusive(ctx, filepath.Join(c.dir, locks, "evict"))
	if err != nil {
		return err
	}
	defer lock.Close()
	c.cleanUp()
	u, err := c.usage(c.dir)
	if err != nil || u.fits(need) {
		return err
	}
	for _, path := range c.byAge(images) {
		if !c.evict(path, minImageAge) {
			continue
		}
		if u, err = c.usage(c.dir); err != nil || u.fits(need) {
			return err
		}
	}
	// No more images can be deleted. Accept a disk usage above highThreshold, as long as the new file fits.
	if need > u.free {
		return fmt.Errorf("the image needs %s, but the client has %s left on the disk that holds Nomad's allocations, "+
			"and no image to evict", mib(need), mib(u.free))
	}
	return nil
}

func mib(n int64) string { return fmt.Sprintf("%d MiB", (n+1<<20-1)>>20) }

// explainFull adds an explanation to "no space left" and "quota exceeded" errors. It returns other errors unchanged.
func explainFull(err error) error {
	if !errors.Is(err, unix.ENOSPC) && !errors.Is(err, unix.EDQUOT) {
		return err
	}
	return fmt.Errorf("the disk that holds Nomad's allocations is full: %w", err)
}

// evict deletes a file if nobody has locked it and it was not modified within minAge. It reports whether it has deleted
// the file.
func (c *Cache) evict(path string, minAge time.Duration) bool {
	f := lockUnused(path)
	if f == nil {
		return false
	}
	defer f.Close()
	info, err := f.Stat()
	return err == nil && c.now().Sub(info.ModTime()) >= minAge && os.Remove(path) == nil
}

// byAge returns the paths of the files in a subdirectory of the cache, the oldest first.
func (c *Cache) byAge(dir string) []string {
	type file struct {
		path string
		at   time.Time
	}
	entries, _ := os.ReadDir(filepath.Join(c.dir, dir)) // after an error, nothing is evicted
	var files []file
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() {
			files = append(files, file{filepath.Join(c.dir, dir, e.Name()), info.ModTime()})
		}
	}
	slices.SortFunc(files, func(a, b file) int { return a.at.Compare(b.at) })
	paths := make([]string, len(files))
	for i := range files {
		paths[i] = files[i].path
	}
	return paths
}

// cleanUp deletes the partial files of processes that were killed, and the metadata of evicted images.
func (c *Cache) cleanUp() {
	for _, path := range c.byAge(partial) {
		c.evict(path, minPartialAge)
	}
	for _, path := range c.byAge(names) {
		r := readRecord(path)
		if r != nil {
			if _, err := os.Stat(filepath.Join(c.dir, images, filepath.Base(r.Image))); err == nil {
				continue
			}
		}
		c.evict(path, minImageAge)
	}
}

// room keeps space free for a file that grows.
type room struct {
	c *Cache
	// reserved is the number of bytes for which ensureSpace was called. Above that, it is called for each evictStep.
	reserved int64
}

// check returns an error if the file must not grow. used is its size without holes.
func (r *room) check(ctx context.Context, used int64) error {
	if used > r.reserved {
		r.reserved = used + evictStep
		if err := r.c.ensureSpace(ctx, evictStep); err != nil {
			return err
		}
	}
	if r.c.CheckSpace == nil {
		return nil
	}
	return r.c.CheckSpace(r.c.dir)
}
