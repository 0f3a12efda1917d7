package vmimage

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/base/fsync"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskunpack"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
)

// Check returns an error if a file is not a valid disk image.
type Check func(path string) error

// Cache is the image cache of a client. See the package comment for its files.
type Cache struct {
	// CheckSpace, if set, is called with the cache's directory while an image is written. An error ends the write.
	CheckSpace func(dir string) error

	dir   string
	check Check
	// request is set by For.
	request diskunpack.Request
	// unnamed is true if no file becomes an image, and so none needs a checksum.
	unnamed bool
	// usage and now are fields so that tests can replace them.
	usage func(dir string) (usage, error)
	now   func() time.Time
}

// The subdirectories of a cache.
const (
	images  = "images"
	names   = "names"
	partial = "partial"
	locks   = "locks"
)

// Open opens the cache in a directory. It creates the directory if necessary. The given Check validates each new image.
func Open(dir string, check Check) (*Cache, error) {
	for _, sub := range []string{images, names, partial, locks} {
		if err := os.MkdirAll(filepath.Join(dir, sub), 0o755); err != nil {
			return nil, fmt.Errorf("create the cache for disk images: %w", err)
		}
	}
	return &Cache{dir: dir, check: check, usage: statfs, now: time.Now}, nil
}

// For returns the same cache for one request: its images must fit that disk when they are unpacked, and its steps give
// events.
func (c *Cache) For(r diskunpack.Request) *Cache {
	own := *c
	own.request = r
	return &own
}

// record remembers which cached image was last fetched from a source. A source is a URL, a container image or a file.
// ETag and Modified let us ask the server whether the image has changed.
type record struct {
	Image    string `json:"image"`
	ETag     string `json:"etag,omitempty"`
	Modified string `json:"modified,omitempty"`
	// Checked is when the server has last sent or confirmed the image, or a day before the next try after a failure.
	// Earlier releases have not stored it.
	Checked time.Time `json:"checked,omitzero"`
}

// get opens the cached image of a source, such as a URL. The image stays in the cache while the file is open. Calls for
// the same source run one at a time, except for [job.yield].
//
// The callback `fetch` receives the record of the cached image, or nil if no image is cached. The callback must either
// return the same pointer to change nothing, or a new record, whose image it has stored if that is another one.
func (c *Cache) get(ctx context.Context, source string, fetch func(*job, *record) (*record, error)) (*os.File, error) {
	id, own := hashOf(source), hashOf(source+"\x00"+tenant.Of(ctx))
	unlockOwn, err := c.lockSource(ctx, own)
	if err != nil {
		return nil, err
	}
	defer unlockOwn()
	unlock, err := c.lockSource(ctx, id)
	if err != nil {
		return nil, err
	}
	j := c.newJob()
	j.yield = sync.OnceFunc(unlock)
	defer j.yield()
	path := filepath.Join(c.dir, names, id)
	old := readRecord(path)
	var image *os.File
	if old != nil {
		if image, err = c.openImage(old.Image); err != nil {
			old = nil // evicted
		}
	}
	current, err := fetch(j, old)
	if err == nil && old != nil && current.Image == old.Image {
		current, err = j.renew(ctx, image, current)
	}
	if err == nil && current != old {
		image.Close()
		if image, err = c.openImage(current.Image); err == nil {
			err = writeRecord(path, own, current)
		}
	}
	if err != nil {
		image.Close()
		return nil, err
	}
	return image, nil
}

func hashOf(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

// lockSource locks one source. No other may share the lock, because a server decides how long a download takes.
func (c *Cache) lockSource(ctx context.Context, id string) (unlock func(), err error) {
	path := filepath.Join(c.dir, locks, id)
	for {
		lock, err := filelock.Exclusive(ctx, path)
		if err != nil {
			return nil, err
		}
		held, err := lock.Stat()
		if err != nil {
			return nil, errors.Join(err, lock.Close())
		}
		if now, err := os.Stat(path); err == nil && os.SameFile(held, now) {
			return func() { _ = errors.Join(os.Remove(path), lock.Close()) }, nil // a file that stays is used again
		}
		lock.Close() // the previous holder has removed it
	}
}

// openImage opens an image with a shared lock. It also updates the file's modification time, which marks the image as
// recently used.
func (c *Cache) openImage(image string) (*os.File, error) {
	path := filepath.Join(c.dir, images, filepath.Base(image))
	f, err := OpenLocked(path)
	if err != nil {
		return nil, err
	}
	now := c.now()
	if err := os.Chtimes(path, now, now); err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// readRecord returns nil if the file does not exist or is invalid.
func readRecord(path string) *record {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil
	}
	r := &record{}
	if json.Unmarshal(data, r) != nil || r.Image == "" {
		return nil
	}
	return r
}

// writeRecord replaces a record. lock is the name of a lock that the caller holds.
func writeRecord(path, lock string, r *record) error {
	data, err := json.Marshal(r)
	if err != nil {
		return err
	}
	next := filepath.Join(filepath.Dir(path), lock+".new")
	if err := os.WriteFile(next, data, 0o600); err != nil {
		return err
	}
	return os.Rename(next, path)
}

// A job gets one image into the cache.
type job struct {
	*Cache
	steps progress
	// yield lets other namespaces fetch the same source. They must not wait while this one has used up its share.
	yield func()
}

func (c *Cache) newJob() *job {
	return &job{Cache: c, steps: progress{events: c.request.Events, pause: firstPause}, yield: func() {}}
}

// renew unpacks an image that an earlier release has taken for a raw disk, such as an OVA. Otherwise, it returns the
// same record. The old image stays for the VMs that have it.
func (j *job) renew(ctx context.Context, image *os.File, old *record) (*record, error) {
	s, err := sourceOf(image)
	if err != nil || s.format.Native() {
		return old, err
	}
	renewed := *old
	renewed.Image, err = j.store(ctx, io.NewSectionReader(image, 0, s.size), -1, checksum{})
	return &renewed, err
}

// store copies an image into the cache, unpacks it, and returns its name. The size is in bytes, or -1 if unknown. An
// incomplete or invalid image is discarded, and so is an image with the wrong checksum, before anything reads it.
func (j *job) store(ctx context.Context, r io.Reader, size int64, want checksum) (name string, err error) {
	p, err := j.receive(ctx, r, size, want)
	if err != nil {
		return "", err
	}
	return j.finish(ctx, p)
}

// rename moves a complete image to its final name. If the cache already has the image, rename keeps the existing file,
// because VMs may have it open.
func (c *Cache) rename(f *os.File, name string) (string, error) {
	existing, err := c.openImage(name)
	if err == nil {
		return name, existing.Close()
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return "", err
	}
	if err := os.Rename(f.Name(), filepath.Join(c.dir, images, name)); err != nil {
		return "", err
	}
	// A VM's disk fits only this image, and the source may have another one after a power cut.
	return name, fsync.Path(filepath.Join(c.dir, images))
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// copyAll copies r to w. It fails if ctx ends.
func copyAll(ctx context.Context, w io.Writer, r io.Reader) error {
	_, err := io.CopyBuffer(w, readerFunc(func(p []byte) (int, error) {
		if err := ctx.Err(); err != nil {
			return 0, err
		}
		return r.Read(p)
	}), make([]byte, 1<<20))
	return err
}
