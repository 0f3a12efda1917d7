package volumetar

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash/crc32"
	"slices"
)

// A digest is the checksum of a tree. It finds accidents, not forgeries. It is a sum, because each file system lists a
// directory in its own order. Archives store it, so its definition must not change.
type digest uint64

func hash(text string, numbers ...int64) digest {
	data := make([]byte, 0, 256)
	for _, n := range numbers {
		data = binary.BigEndian.AppendUint64(data, uint64(n))
	}
	sum := sha256.Sum256(append(data, text...))
	return digest(binary.BigEndian.Uint64(sum[:]))
}

// inodeDigest covers all of an entry but its name, and the attributes that an import leaves out.
func inodeDigest(e *entry, c *content) digest {
	d := hash(e.link, int64(e.kind), e.mode, e.uid, e.gid, e.modified.Unix(), int64(e.modified.Nanosecond()), e.size,
		int64(c.sum))
	for name, value := range e.xattrs {
		if !privileged(name) {
			d += hash(name + "\x00" + value)
		}
	}
	return d
}

// content is the checksum of a file's data. It skips empty pages, because file systems differ in what is a hole.
type content struct {
	sum    uint32
	offset [8]byte
}

// add takes data that begins at a page.
func (c *content) add(offset int64, data []byte) {
	for p := range slices.Chunk(data, page) {
		if !isZero(p) {
			binary.BigEndian.PutUint64(c.offset[:], uint64(offset))
			c.sum = crc32.Update(crc32.Update(c.sum, castagnoli, c.offset[:]), castagnoli, p)
		}
		offset += page
	}
}

// isZero takes at most a page.
func isZero(p []byte) bool { return bytes.Equal(p, zeroes[:len(p)]) }
