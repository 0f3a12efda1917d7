package vmimage

import (
	"context"
	"fmt"
	"io"
	"os"
	"syscall"
)

// Import unpacks or converts a file of the client, unless the cache has the result for this version of the file. It
// returns the image like [Cache.Fetch]. It returns nil, nil for any other file, which a VM uses in place or refuses.
func (c *Cache) Import(ctx context.Context, path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a FIFO would block
	if err != nil {
		return nil, nil
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil, err
	}
	if s, err := sourceOf(f); err != nil || !s.format.Packed() && !s.format.Foreign() {
		return nil, err
	}
	// Unlike the modification time, the change time is also new after cp -p.
	stat := info.Sys().(*syscall.Stat_t)
	version := fmt.Sprint(stat.Ino, stat.Size, stat.Ctim.Nano())
	return c.get(ctx, "file\x00"+path+"\x00"+version, func(j *job, old *record) (*record, error) {
		if old != nil {
			return old, nil
		}
		image, err := j.store(ctx, io.NewSectionReader(f, 0, info.Size()), -1, checksum{}) // the file may be sparse
		return &record{Image: image}, err
	})
}
