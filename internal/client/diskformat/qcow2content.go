package diskformat

import (
	"bufio"
	"compress/flate"
	"encoding/binary"
	"io"

	"github.com/klauspost/compress/zstd"
)

// qcow2Content reads what a guest sees of a qcow2 file (docs/interop/qcow2.txt in qemu). The file is not trusted, so no
// table is loaded. It is not safe for concurrent use.
type qcow2Content struct {
	file                 io.ReaderAt
	clusterBits          uint32
	l1, l1Entries, entry int64
	zstd                 bool

	// The decoders serve all clusters. A new one takes 90 times the memory of the smallest cluster.
	compressed bufio.Reader
	inflater   io.Reader
	unzstd     *zstd.Decoder
}

const maxClusterBits = 21

// contentOf returns any file but a qcow2 unchanged.
func contentOf(file io.ReaderAt) io.ReaderAt {
	be, h := binary.BigEndian, make([]byte, 112)
	_, err := file.ReadAt(h, 0)
	q := &qcow2Content{
		file: file, clusterBits: be.Uint32(h[20:]), entry: 8, l1Entries: int64(be.Uint32(h[36:])), l1: offsetIn(be.Uint64(h[40:])),
	}
	if err != nil || string(h[:4]) != "QFI\xfb" || q.clusterBits < 9 || q.clusterBits > maxClusterBits {
		return file
	}
	const otherCompression, extendedEntries = 1 << 3, 1 << 4
	if features := be.Uint64(h[72:]); be.Uint32(h[4:]) >= 3 {
		if q.zstd = features&otherCompression != 0; features&extendedEntries != 0 {
			q.entry = 16
		}
	}
	return q
}

func offsetIn(entry uint64) int64 { return int64(entry & (1<<56 - Sector)) }

// ReadAt implements [io.ReaderAt].
func (q *qcow2Content) ReadAt(p []byte, at int64) (n int, err error) {
	cluster := make([]byte, 1<<q.clusterBits)
	for n < len(p) {
		from := at + int64(n)
		if err := q.readCluster(cluster, from>>q.clusterBits); err != nil {
			return n, err
		}
		n += copy(p[n:], cluster[from%int64(len(cluster)):])
	}
	return n, nil
}

// lookUp returns the entry of a cluster in its L2 table, or 0.
func (q *qcow2Content) lookUp(index int64) (uint64, error) {
	read := func(at int64) (entry uint64, err error) {
		err = binary.Read(io.NewSectionReader(q.file, at, 8), binary.BigEndian, &entry)
		return entry, err
	}
	perTable := 1 << q.clusterBits / q.entry
	if index/perTable >= q.l1Entries {
		return 0, io.EOF
	}
	table, err := read(q.l1 + index/perTable*8)
	if err != nil || offsetIn(table) == 0 {
		return 0, err
	}
	return read(offsetIn(table) + index%perTable*q.entry)
}

func (q *qcow2Content) readCluster(cluster []byte, index int64) error {
	const compressed, zeros = 1 << 62, 1
	entry, err := q.lookUp(index)
	switch clear(cluster); {
	case err != nil:
	case entry&compressed != 0:
		at := int64(entry & (1<<(70-q.clusterBits) - 1))
		err = q.decompress(cluster, io.NewSectionReader(q.file, at, 2*int64(len(cluster))))
	case entry&zeros == 0 && offsetIn(entry) != 0:
		if _, err = q.file.ReadAt(cluster, offsetIn(entry)); err == io.EOF {
			err = nil // the file can end within its last cluster
		}
	}
	return err
}

func (q *qcow2Content) decompress(cluster []byte, from io.Reader) error {
	q.compressed.Reset(from)
	d, err := q.decoder()
	if err == nil {
		_, err = io.ReadFull(d, cluster)
	}
	return err
}

// decoder returns the content of q.compressed.
func (q *qcow2Content) decoder() (_ io.Reader, err error) {
	switch {
	case q.inflater != nil:
		return q.inflater, q.inflater.(flate.Resetter).Reset(&q.compressed, nil)
	case q.unzstd != nil:
		return q.unzstd, q.unzstd.Reset(&q.compressed)
	case q.zstd: // without concurrency, it needs no Close
		q.unzstd, err = zstd.NewReader(&q.compressed, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(2<<q.clusterBits))
		return q.unzstd, err
	}
	q.inflater = flate.NewReader(&q.compressed)
	return q.inflater, nil
}
