package livedisk

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/safefile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/volumetar"
)

// A diskCopy is a qcow2 file into which qemu copies a disk. A guest that has taken over its qemu can write anything to
// it, at any time. So the reader takes only the size and the place of the first table for granted, which are its own.
type diskCopy struct {
	Disk
	like fs.FileInfo
	file *os.File
	size int64
	// content has the format of the original. It is set by finish.
	content volumetar.Content
}

// The tables of a qcow2 file (qemu, docs/interop/qcow2.txt).
const (
	l1Offset    = 3 * diskfile.ClusterSize // as in [diskfile.Overlay]
	tableLength = diskfile.ClusterSize / 8
	offsetMask  = 0x00fffffffffffe00
	// The flags of a cluster.
	readsAsZero, isCompressed = 1 << 0, 1 << 62
)

var (
	errGap         = errors.New("qemu could not write all of the temporary copy: the client's disk may be full")
	errDamagedCopy = errors.New("qemu has damaged the temporary copy")
)

func newDiskCopy(d Disk, size int64, create func() (*os.File, error)) (c *diskCopy, err error) {
	c = &diskCopy{Disk: d, size: size}
	if c.like, err = safefile.Stat(d.Path()); err != nil {
		return nil, err
	}
	empty, err := diskfile.Overlay(uint64(size), "", "")
	if err != nil {
		return nil, err
	}
	if c.file, err = create(); err == nil {
		_, err = c.file.WriteAt(empty, 0)
	}
	return c, err
}

// finish checks a copy that qemu has closed. A job writes each cluster, as data or as zeroes.
func (c *diskCopy) finish(ctx context.Context) error {
	if err := c.file.Sync(); err != nil { // reports the errors of earlier writes
		return err
	}
	info, err := c.file.Stat()
	if err == nil {
		_, err = c.file.Seek(0, io.SeekStart) // qemu has shared the position
	}
	if err != nil {
		return err
	}
	if format, size, err := diskfile.InspectFile(c.file); err != nil || format != "qcow2" || size != uint64(c.size) ||
		info.Size() > 2*c.size+16*mebibyte {
		return errDamagedCopy
	}
	stored := int64(0)
	err = c.clusters(0, func(_, at int64) bool {
		if at > 0 {
			stored += diskfile.ClusterSize
		}
		return ctx.Err() == nil
	})
	if err == nil && stored > info.Size() {
		err = errDamagedCopy
	}
	if c.content = c; !c.Raw {
		c.content = volumetar.ContentOf(c.file, info.Size())
	}
	return errors.Join(err, ctx.Err())
}

// clusters calls visit for each cluster from that with an offset of the disk on, until it returns false. It passes
// where the cluster begins on the disk, and in the file. The latter is 0 for zeroes.
func (c *diskCopy) clusters(from int64, visit func(begin, at int64) bool) error {
	const batch = 128
	var entries [batch * 8]byte
	for n := from / diskfile.ClusterSize; n*diskfile.ClusterSize < c.size; {
		if err := c.read(entries[:8], l1Offset+n/tableLength*8); err != nil {
			return err
		}
		table := int64(binary.BigEndian.Uint64(entries[:]) & offsetMask)
		if table == 0 {
			return errGap
		}
		list := entries[:(batch-n%batch)*8]
		if err := c.read(list, table+n%tableLength*8); err != nil {
			return err
		}
		for ; len(list) > 0 && n*diskfile.ClusterSize < c.size; list, n = list[8:], n+1 {
			entry := binary.BigEndian.Uint64(list)
			at := int64(entry & offsetMask)
			if entry&isCompressed != 0 || at == 0 && entry&readsAsZero == 0 {
				return errGap
			} else if entry&readsAsZero != 0 {
				at = 0
			}
			if !visit(n*diskfile.ClusterSize, at) {
				return nil
			}
		}
	}
	return nil
}

func (c *diskCopy) read(data []byte, at int64) error {
	_, err := c.file.ReadAt(data, at)
	if errors.Is(err, io.EOF) {
		return errGap
	} else if err != nil {
		return fmt.Errorf("read the temporary copy: %w", err)
	}
	return nil
}

// Size implements [volumetar.Content], for the disk in raw format.
func (c *diskCopy) Size() int64 { return c.size }

// Data implements [volumetar.Content].
func (c *diskCopy) Data(from int64) (begin, end int64, err error) {
	begin = c.size
	err = c.clusters(from, func(cluster, at int64) bool {
		if at > 0 {
			begin, end = min(begin, max(cluster, from)), min(cluster+diskfile.ClusterSize, c.size)
		}
		return at > 0 || end == 0
	})
	return begin, end, err
}

// ReadAt implements [volumetar.Content].
func (c *diskCopy) ReadAt(data []byte, offset int64) (n int, err error) {
	var failed error
	err = c.clusters(offset, func(begin, at int64) bool {
		skip := offset + int64(n) - begin
		part := data[n:][:max(0, min(int64(len(data)-n), min(diskfile.ClusterSize, c.size-begin)-skip))]
		if clear(part); at > 0 {
			if failed = c.read(part, at+skip); failed != nil {
				return false
			}
		}
		n += len(part)
		return n < len(data)
	})
	if err = errors.Join(err, failed); err == nil && n < len(data) {
		err = io.EOF
	}
	return n, err
}
