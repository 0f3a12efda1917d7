package volumetar

import (
	"archive/tar"
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"strconv"
	"strings"
	"time"
)

// ErrTruncated is the error for an archive without its end.
var ErrTruncated = errors.New("the archive is truncated")

var errExtents = fmt.Errorf("the list of holes is invalid, or has more than %d entries", maxExtents)

// typeLabel is the entry of GNU tar's --label.
const typeLabel = 'V'

// A reader reads an archive: each entry with next, and then all of its data with some.
type reader struct {
	in       *bufio.Reader
	read     int64
	checksum uint32
	// global has the records that apply to all later entries.
	global string
}

// some returns between 1 and limit bytes. They are valid until the next call.
func (r *reader) some(limit int64) ([]byte, error) {
	if _, err := r.in.Peek(1); err == io.EOF {
		return nil, ErrTruncated
	} else if err != nil {
		return nil, err
	}
	p, _ := r.in.Peek(int(min(limit, int64(r.in.Buffered())))) // cannot fail, and neither can Discard
	_, _ = r.in.Discard(len(p))
	r.read, r.checksum = r.read+int64(len(p)), crc32.Update(r.checksum, castagnoli, p)
	return p, nil
}

func (r *reader) fill(p []byte) error {
	for len(p) > 0 {
		data, err := r.some(int64(len(p)))
		if err != nil {
			return err
		}
		p = p[copy(p, data):]
	}
	return nil
}

func (r *reader) align() error { return r.fill(new(header)[:padding(r.read)]) }

// next returns io.EOF at the proper end of the archive.
func (r *reader) next() (*entry, error) {
	var name, link, records string
	for {
		var h header
		var n numbers
		if err := cmp.Or(r.align(), r.fill(h[:])); err == ErrTruncated && r.read > 0 && r.read < block {
			return nil, fmt.Errorf("%w, or compressed", err)
		} else if err != nil {
			return nil, err
		}
		if h == (header{}) {
			return nil, r.end()
		}
		size := n.field(h.size())
		if n.field(h.checksum()) != h.sum() || n.err != nil || size < 0 {
			return nil, fmt.Errorf("no tar header at byte %d: the archive is damaged, or compressed", r.read-block)
		}
		if !strings.ContainsRune("xgLKV", rune(*h.kind())) {
			e := &entry{name: name, link: link, size: size}
			err := r.parse(e, &h, r.global+records)
			return e, at(e.name, err)
		}
		if size > maxRecords {
			return nil, fmt.Errorf("the header at byte %d is larger than %d bytes", r.read-block, maxRecords)
		}
		data := make([]byte, size)
		if err := r.fill(data); err != nil {
			return nil, err
		}
		switch *h.kind() {
		case tar.TypeXHeader:
			records = string(data)
		case tar.TypeGNULongName:
			name = text(data)
		case tar.TypeGNULongLink:
			link = text(data)
		case tar.TypeXGlobalHeader:
			if r.global += string(data); len(r.global) > page {
				return nil, fmt.Errorf("the global headers are larger than %d bytes", page)
			}
		case typeLabel:
		}
	}
}

// end reads what follows the first empty block. That must be a second one, and nothing but zeroes.
func (r *reader) end() error {
	for least := r.read + block; ; {
		p, err := r.some(page)
		switch {
		case err == ErrTruncated && r.read >= least:
			return io.EOF
		case err != nil:
			return err
		case !isZero(p):
			return errors.New("data follows the end of the archive: it is damaged, or consists of several archives")
		}
	}
}

// parse completes an entry that has its long names, and the size from its header.
func (r *reader) parse(e *entry, h *header, records string) (err error) {
	var n numbers
	name := text(h.name())
	if prefix := text(h.prefix()); prefix != "" && string(h.magic()) == ustar {
		name = prefix + "/" + name
	}
	e.kind, e.name, e.link = *h.kind(), cmp.Or(e.name, name), cmp.Or(e.link, text(h.link()))
	e.mode, e.uid, e.gid = n.field(h.mode())&0o7777, n.field(h.uid()), n.field(h.gid())
	e.modified = time.Unix(n.field(h.modified()), 0)
	s, err := e.apply(records, &n)
	if err = cmp.Or(err, n.err); err != nil {
		return err
	}
	if min(e.uid, e.gid) < 0 || max(e.uid, e.gid) >= math.MaxUint32 {
		return errors.New("the user or the group is out of range")
	}
	stored := e.size
	switch {
	case e.kind == tar.TypeGNUSparse:
		e.size, err = n.field(h.sparseSize()), r.gnuExtents(e, h, &n)
	case e.kind != tar.TypeReg && e.kind != tar.TypeCont && e.kind != 0:
		e.size, e.extents = 0, nil
		return nil
	case strings.HasSuffix(e.name, "/") && stored == 0: // as before POSIX
		e.kind, e.extents = tar.TypeDir, nil
		return nil
	case s.listInData:
		begin := r.read
		e.size, err = s.size, r.paxExtents(e, &n)
		stored -= r.read - begin
	case e.extents != nil:
		e.size = s.size
	default:
		e.extents = []extent{{0, stored}}
	}
	e.kind = tar.TypeReg
	return cmp.Or(err, n.err, e.checkExtents(stored))
}

func (e *entry) checkExtents(stored int64) error {
	var end int64
	for _, x := range e.extents {
		if x.offset < end || x.offset > e.size || x.length < 0 || x.length > e.size-x.offset {
			return errExtents
		}
		end = x.end()
	}
	if e.size < 0 || e.stored() != stored {
		return errExtents
	}
	return nil
}

// sparse has the records of a file with holes; see "Sparse Formats" in the manual of GNU tar.
type sparse struct {
	name       string
	size       int64
	listInData bool
}

// apply applies the records of pax.
func (e *entry) apply(records string, n *numbers) (s sparse, err error) {
	var list []int64 // offsets and lengths in turn
	var access, inherited string
	for records != "" {
		digits, _, _ := strings.Cut(records, " ")
		length, err := strconv.Atoi(digits)
		if err != nil || length < len(digits)+2 || length > len(records) || records[length-1] != '\n' {
			return s, errors.New("the extended header is invalid")
		}
		key, value, _ := strings.Cut(records[len(digits)+1:length-1], "=")
		switch records = records[length:]; key {
		case "path":
			e.name = value
		case "linkpath":
			e.link = value
		case "comment":
			e.comment = value
		case "size":
			e.size = n.decimal(value)
		case "uid":
			e.uid = n.decimal(value)
		case "gid":
			e.gid = n.decimal(value)
		case "mtime":
			e.modified = n.time(value)
		case "GNU.sparse.name":
			s.name = value
		case "GNU.sparse.size", "GNU.sparse.realsize":
			s.size = n.decimal(value)
		case "GNU.sparse.major":
			s.listInData = value != "0"
		case "GNU.sparse.offset", "GNU.sparse.numbytes", "GNU.sparse.map":
			for number := range strings.SplitSeq(value, ",") {
				list = append(list, n.decimal(number))
			}
		case "SCHILY.acl.access":
			access = value
		case "SCHILY.acl.default":
			inherited = value
		default:
			if name, ok := strings.CutPrefix(key, xattrRecord); ok {
				e.setXattr(unescapeXattr.Replace(name), value)
			}
		}
	}
	for ; len(list) >= 2; list = list[2:] {
		e.extents = append(e.extents, extent{list[0], list[1]})
	}
	e.name = cmp.Or(s.name, e.name)
	e.addACL(accessACL, access)
	e.addACL(defaultACL, inherited)
	return s, nil
}

func (r *reader) gnuExtents(e *entry, h *header, n *numbers) error {
	const width = 12
	var next header
	for list := h.firstExtents(); len(e.extents) <= maxExtents; list = next.moreExtents() {
		for ; len(list) > 1; list = list[2*width:] {
			if list[0] != 0 {
				e.extents = append(e.extents, extent{n.field(list[:width]), n.field(list[width : 2*width])})
			}
		}
		if list[0] == 0 {
			return nil
		}
		if err := r.fill(next[:]); err != nil {
			return err
		}
	}
	return errExtents
}

func (r *reader) paxExtents(e *entry, n *numbers) (err error) {
	line := func() int64 {
		var digits [20]byte
		for i := 0; i < len(digits) && err == nil; i++ {
			if err = r.fill(digits[i : i+1]); digits[i] == '\n' {
				return n.decimal(string(digits[:i]))
			}
		}
		err = cmp.Or(err, errExtents)
		return 0
	}
	count := line()
	if count > maxExtents {
		return errExtents
	}
	for ; count > 0 && err == nil; count-- {
		e.extents = append(e.extents, extent{line(), line()})
	}
	return cmp.Or(err, r.align())
}
