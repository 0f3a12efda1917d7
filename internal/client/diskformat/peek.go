package diskformat

import (
	"archive/tar"
	"bytes"
	"compress/bzip2"
	"compress/gzip"
	"compress/zlib"
	"encoding/binary"
	"io"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"
)

// MostUnpacked is the size of the largest disk that a client unpacks or converts.
const MostUnpacked = 2 << 40

// A Summary has what can be known of a disk without reading all of it.
type Summary struct {
	// Size is that of the disk in bytes, or 0. For a compressed raw disk, it is only the least that its partitions need.
	Size int64
	Boot Boot
}

// Peek looks into a file of any usable format. What it cannot read stays unknown. It limits neither the memory of a
// decompression nor its time, so it is only for the user's own files.
func Peek(f io.ReaderAt, size int64) Summary { return peek(f, size, size, 0) }

// peekSize is how much is read of a compressed file, or of a file in an archive.
const peekSize = 16 << 20

// peek takes the first n bytes of a file. Its whole size is 0 if it is unknown.
func peek(f io.ReaderAt, n, whole int64, layers int) Summary {
	const mostLayers = 3
	switch format, err := Of(f, n); {
	case err != nil, format.Packed() && layers == mostLayers:
		return Summary{}
	case format == Tar:
		return peekArchive(io.NewSectionReader(f, 0, n), layers)
	case format.Packed():
		content, err := decompressor(format, io.NewSectionReader(f, 0, n))
		if err != nil {
			return Summary{}
		}
		return peekStream(content, 0, layers)
	default:
		return (&header{f: f}).summary(format, uint64(whole))
	}
}

func peekStream(r io.Reader, whole int64, layers int) Summary {
	part, _ := io.ReadAll(io.LimitReader(r, peekSize)) // an outer layer ends early, too
	return peek(bytes.NewReader(part), int64(len(part)), whole, layers+1)
}

func decompressor(format Format, r io.Reader) (io.Reader, error) {
	switch format {
	case Gzip:
		return gzip.NewReader(r)
	case Bzip2:
		return bzip2.NewReader(r), nil
	case Zstd:
		return zstd.NewReader(r, zstd.WithDecoderConcurrency(1)) // without concurrency, it needs no Close
	}
	return xz.NewReader(r)
}

// peekArchive knows only an archive with one file that is certainly a disk.
func peekArchive(r io.Reader, layers int) (found Summary) {
	const mostEntries = 100
	files := tar.NewReader(r)
	for range mostEntries {
		h, err := files.Next()
		if err != nil {
			break
		}
		name := bytes.ToLower([]byte(h.Name))
		if bytes.Contains(name, []byte(".iso")) || bytes.Contains(name, []byte(".flp")) {
			continue
		}
		switch s := peekStream(files, h.Size, layers); {
		case s.Size == 0, s.Size == h.Size && s.Boot == BootBlank: // any other file looks like a blank raw disk
		case found != Summary{}:
			return Summary{}
		default:
			found = s
		}
	}
	return found
}

// summary reads a disk. The layouts are those of qemu's block/vmdk.c, vpc.c, vdi.c and vhdx.h.
func (h *header) summary(format Format, fileSize uint64) Summary {
	be, le := binary.BigEndian, binary.LittleEndian
	var size uint64
	var content io.Reader
	switch format {
	case Raw:
		size, content = fileSize, h.from(0)
	case FixedVHD:
		size, content = max(fileSize, Sector)-Sector, h.from(0)
	case Qcow2:
		size, content = be.Uint64(h.read(24, 8)), io.NewSectionReader(contentOf(h.f), 0, startSize)
	case VMDK:
		size, content = min(le.Uint64(h.read(12, 8)), 1<<52)*Sector, h.firstGrain()
	case VHD:
		dynamic := h.offset(be.Uint64(h.read(16, 8)))
		table, block := h.offset(be.Uint64(h.read(dynamic+16, 8))), uint64(be.Uint32(h.read(dynamic+32, 4)))
		bitmap := (block/Sector/8 + Sector - 1) / Sector
		size, content = be.Uint64(h.read(48, 8)), h.from((uint64(be.Uint32(h.read(table, 4)))+bitmap)*Sector)
	case VDI:
		table, data := int64(le.Uint32(h.read(340, 4))), uint64(le.Uint32(h.read(344, 4)))
		first := uint64(le.Uint32(h.read(table, 4))) * uint64(le.Uint32(h.read(376, 4)))
		size, content = le.Uint64(h.read(368, 8)), h.from(data+first)
	case VHDX:
		const fullyPresent, stateBits, megabyte = 6, 7, 1 << 20
		if item := h.vhdxItem(vhdxSize); item > 0 {
			size = le.Uint64(h.read(item, 8))
		}
		if entry := le.Uint64(h.read(h.vhdxRegion(vhdxBlocks), 8)); entry&stateBits == fullyPresent {
			content = h.from(entry / megabyte * megabyte)
		}
	}
	s, start := Summary{}, make(diskStart, startSize)
	if content != nil && h.err == nil {
		if _, err := io.ReadFull(content, start); err == nil { // a block that was never written is beyond the file's end
			s.Boot = start.boot()
		}
	}
	if format == Raw && size == 0 && s.Boot != BootBlank {
		size = start.leastSize()
	} else if format == Raw && (size < startSize || size%Sector != 0) {
		size = 0
	}
	s.Size = int64(min(size, 1<<62))
	return s
}

func (*header) offset(field uint64) int64 { return int64(field % (1 << 61)) }

func (h *header) from(offset uint64) io.Reader {
	return io.NewSectionReader(h.f, h.offset(offset), 1<<61)
}

// firstGrain returns the start of a VMDK disk, or nil.
func (h *header) firstGrain() io.Reader {
	const compressed, markerSize = 1 << 16, 12
	le := binary.LittleEndian
	sectorIn := func(table uint64) uint64 { return uint64(le.Uint32(h.read(h.offset(table*Sector), 4))) }
	if le.Uint64(h.read(20, 8)) < startSize/Sector {
		return nil
	} else if le.Uint32(h.read(8, 4))&compressed == 0 {
		if table := sectorIn(le.Uint64(h.read(56, 8))); table > 0 && sectorIn(table) > 1 {
			return h.from(sectorIn(table) * Sector)
		}
		return nil
	}
	// The tables of a stream can be at its end. But its grains are in order, and each names its sector.
	marker := le.Uint64(h.read(64, 8)) * Sector
	grain, err := zlib.NewReader(h.from(marker + markerSize))
	if err != nil || le.Uint64(h.read(h.offset(marker), 8)) != 0 {
		return nil
	}
	return grain
}
