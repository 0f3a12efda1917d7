// Package initrd writes the initial RAM disks of Linux guests.
package initrd

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// An Archive has the format newc of cpio. It is not compressed, because that saves CPU time in an emulated boot.
type Archive struct {
	buf bytes.Buffer
	ino int
}

// Add adds an entry. mode includes its type.
func (a *Archive) Add(name string, mode int, data []byte) {
	a.ino++
	fmt.Fprintf(&a.buf, "070701%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x%08x",
		a.ino, mode, 0, 0, 1, 0, len(data), 0, 0, 0, 0, len(name)+1, 0)
	a.buf.WriteString(name + "\x00")
	a.pad()
	a.buf.Write(data)
	a.pad()
}

func (a *Archive) pad() {
	for a.buf.Len()%4 != 0 {
		a.buf.WriteByte(0)
	}
}

// Finish ends the archive, and returns it.
func (a *Archive) Finish() []byte {
	a.Add("TRAILER!!!", 0, nil)
	return a.buf.Bytes()
}

// ReadModule returns a kernel module without its compression.
func ReadModule(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	var r io.Reader
	switch filepath.Ext(path) {
	case ".ko":
		return data, nil
	case ".zst":
		return zstd.DecodeTo(nil, data)
	case ".xz":
		r, err = xz.NewReader(bytes.NewReader(data))
	case ".gz":
		r, err = gzip.NewReader(bytes.NewReader(data))
	default:
		err = fmt.Errorf("unknown compression %s", filepath.Ext(path))
	}
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}
