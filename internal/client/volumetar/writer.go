package volumetar

import (
	"archive/tar"
	"bufio"
	"fmt"
	"hash/crc32"
	"maps"
	"slices"
	"strconv"
)

// A writer writes an archive: each entry with begin, and then its data with write.
type writer struct {
	out      *bufio.Writer
	written  int64
	checksum uint32
	records  []byte
}

// write fails after any earlier failure, so only the last result of a series matters.
func (w *writer) write(p []byte) error {
	w.written, w.checksum = w.written+int64(len(p)), crc32.Update(w.checksum, castagnoli, p)
	_, err := w.out.Write(p)
	return err
}

func (w *writer) pad() { _ = w.write(zeroes[:padding(w.written)]) }

func (w *writer) begin(e *entry) error {
	var h header
	var extents []byte
	w.records = w.records[:0]
	name := e.name
	if e.isDir() {
		name += "/"
	}
	if e.stored() < e.size {
		w.record("GNU.sparse.major", "1")
		w.record("GNU.sparse.minor", "0")
		w.record("GNU.sparse.name", name)
		w.record("GNU.sparse.realsize", strconv.FormatInt(e.size, 10))
		// A program that lacks these records must not take the stored form for the file.
		name, extents = fmt.Sprintf("./GNUSparseFile.0/%d", w.written), formatExtents(e)
	}
	w.text(h.name(), "path", name)
	w.text(h.link(), "linkpath", e.link)
	w.number(h.uid(), "uid", e.uid)
	w.number(h.gid(), "gid", e.gid)
	w.number(h.size(), "size", int64(len(extents))+e.stored())
	putOctal(h.mode(), e.mode)
	if !putOctal(h.modified(), e.modified.Unix()) || e.modified.Nanosecond() != 0 {
		w.record("mtime", formatTime(e.modified))
	}
	if e.comment != "" {
		w.record("comment", e.comment)
	}
	for _, key := range slices.Sorted(maps.Keys(e.xattrs)) {
		w.record(xattrRecord+escapeXattr.Replace(key), e.xattrs[key])
	}
	if len(w.records) > maxRecords {
		return errXattrs
	}
	if len(w.records) > 0 {
		var extended header
		copy(extended.name(), "./PaxHeaders/0")
		putOctal(extended.size(), int64(len(w.records)))
		w.header(&extended, tar.TypeXHeader)
		_ = w.write(w.records)
	}
	w.header(&h, e.kind)
	return w.write(extents)
}

func (w *writer) header(h *header, kind byte) {
	*h.kind() = kind
	copy(h.magic(), ustar)
	putOctal(h.checksum(), h.sum())
	w.pad()
	_ = w.write(h[:])
}

func (w *writer) text(field []byte, key, value string) {
	if copy(field, value) < len(value) {
		w.record(key, value)
	}
}

func (w *writer) number(field []byte, key string, n int64) {
	if !putOctal(field, n) {
		w.record(key, strconv.FormatInt(n, 10))
	}
}

// record adds a record of pax. Its length counts its own digits.
func (w *writer) record(key, value string) {
	rest := len(key) + len(value) + len(" =\n")
	length := rest + len(strconv.Itoa(rest+len(strconv.Itoa(rest))))
	w.records = fmt.Appendf(w.records, "%d %s=%s\n", length, key, value)
}

// formatExtents ends with an empty extent, from which GNU tar takes the size of the file.
func formatExtents(e *entry) []byte {
	list := fmt.Appendf(nil, "%d\n", len(e.extents)+1)
	for _, x := range e.extents {
		list = fmt.Appendf(list, "%d\n%d\n", x.offset, x.length)
	}
	list = fmt.Appendf(list, "%d\n0\n", e.size)
	return append(list, zeroes[:padding(int64(len(list)))]...)
}

func (w *writer) close() error {
	w.pad()
	_ = w.write(zeroes[:2*block])
	return w.out.Flush()
}
