// Package volumetar turns a volume into a tar archive, and back. Both the volume and the archive may be hostile.
//
// It has its own reader and writer, because archive/tar cannot write holes, reads them as zeroes, and accepts an
// archive that ends between two entries.
//
// An archive has the pax format, with GNU's records for holes and extended attributes. Its first and its last entry are
// the top directory. Their comments, which other programs ignore, are [sealed] and the seal.
package volumetar

import (
	"archive/tar"
	"fmt"
	"hash/crc32"
	"time"
)

// The limits that bound the memory and the open files.
const (
	maxPath    = 4095
	maxRecords = 1 << 20 // bytes in one extended header
	maxExtents = 1 << 19 // of one file
)

const (
	block      = 512
	page       = 4096
	bufferSize = 256 << 10

	// sealed promises a seal.
	sealed = "nomad-kubelet volume 1"
	// sealFormat has the checksum of the archive up to the end of the previous entry's data, and the [digest]. The
	// digest is 0 if a pod could write meanwhile.
	sealFormat = "nomad-kubelet seal %08x %016x"
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zeroes     [page]byte
)

// An entry is a file of any kind.
type entry struct {
	// kind is a type of archive/tar.
	kind                byte
	name, link, comment string
	mode, uid, gid      int64
	modified            time.Time
	xattrs              map[string]string
	// size includes the holes. The archive has the data of the extents, which are in order.
	size    int64
	extents []extent
	// namedACL is true if the archive has an ACL only with names of users or groups.
	namedACL bool
}

type extent struct{ offset, length int64 }

func (x extent) end() int64 { return x.offset + x.length }

func (e *entry) stored() (bytes int64) {
	for _, x := range e.extents {
		bytes += x.length
	}
	return bytes
}

func (e *entry) isDir() bool { return e.kind == tar.TypeDir }

func padding(size int64) int64 { return -size & (block - 1) }

// Summary describes what was packed or unpacked.
type Summary struct {
	// Entries does not count the top directory, and Bytes does not count holes.
	Entries, Bytes int64
	// Omitted counts what was left out, and FirstOmitted describes the first of it.
	Omitted      int64
	FirstOmitted string
}

func (s *Summary) omit(format string, args ...any) {
	if s.Omitted++; s.Omitted == 1 {
		s.FirstOmitted = fmt.Sprintf(format, args...)
	}
}

// at adds the name of an entry to an error. The name may be long, and may have control characters.
func at(name string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%.200q: %w", name, err)
}
