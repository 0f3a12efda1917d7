package diskformat

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"io"
	"slices"
	"testing"

	"github.com/klauspost/compress/zstd"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/heap"
)

// sectorsWith returns so many sectors, with texts at their offsets.
func sectorsWith(sectors int, texts map[int]string) []byte {
	data := make([]byte, sectors*Sector)
	for at, text := range texts {
		copy(data[at:], text)
	}
	return data
}

// qcow2Of returns a qcow2 file for at most 64 sectors. A cluster is one sector. compress can be nil.
func qcow2Of(raw []byte, features byte, compress func([]byte) []byte) []byte {
	file := sectorsWith(3, map[int]string{0: "QFI\xfb", 7: "\x03", 23: "\x09", 39: "\x01", 46: "\x02", Sector + 6: "\x04"})
	file[79] = features
	for i, cluster := range slices.Collect(slices.Chunk(raw, Sector)) {
		entry := uint64(len(file))
		if compress != nil {
			entry, cluster = entry|1<<62, compress(cluster)
		}
		binary.BigEndian.PutUint64(file[2*Sector+8*i:], entry)
		file = append(file, cluster...)
	}
	return file
}

// armDisks returns small disks with each partition table, raw and with each compression of qcow2.
func armDisks() (disks [][]byte) {
	deflate := func(data []byte) []byte {
		var out bytes.Buffer
		w, _ := flate.NewWriter(&out, flate.BestSpeed) // the level is valid, and a buffer takes all
		_, _ = w.Write(data)
		_ = w.Close()
		return out.Bytes()
	}
	z, _ := zstd.NewWriter(nil, zstd.WithSingleSegment(true)) // the option is valid
	for _, raw := range [][]byte{
		sectorsWith(2, map[int]string{450: "\xef", 454: "\x01", 460: "\x01", 510: "\x55\xaaBOOTAA64EFI"}),
		sectorsWith(4, map[int]string{
			510: "\x55\xaaEFI PART", Sector + 72: "\x02", 2 * Sector: espInGPT, 2*Sector + 32: "\x03", 2*Sector + 40: "\x03",
			3 * Sector: "BOOTAA64EFI",
		}),
	} {
		disks = append(disks, raw, qcow2Of(raw, 0, nil), qcow2Of(raw, 0, deflate),
			qcow2Of(raw, 1<<3, func(data []byte) []byte { return z.EncodeAll(data, nil) }))
	}
	return disks
}

// repeated makes a result of [qcow2Of] a disk of 32 MiB, in which all clusters are the first one.
func repeated(file []byte) []byte {
	const tables = 1024
	copy(file[2*Sector:], bytes.Repeat(file[2*Sector:][:8], 64))
	file = append(file, make([]byte, Sector-len(file)%Sector)...)
	binary.BigEndian.PutUint32(file[36:], tables)
	binary.BigEndian.PutUint64(file[40:], uint64(len(file)))
	return append(file, bytes.Repeat(file[Sector:][:8], tables)...)
}

// meteredFile counts the bytes that are requested.
type meteredFile struct {
	io.ReaderAt
	bytes int
}

func (m *meteredFile) ReadAt(p []byte, at int64) (int, error) {
	m.bytes += len(p)
	return m.ReaderAt.ReadAt(p, at)
}

// The file is data. If far is not empty, it follows at the place of a VHDX disk's tables.
func FuzzDisk(f *testing.F) {
	const farAt = 192 << 10
	for i, disk := range armDisks() {
		if got := OtherArch(bytes.NewReader(disk)); got != "arm64" {
			f.Fatalf("seed %d has the architecture %q", i, got)
		}
		f.Add(disk, "")
	}
	for _, disk := range armDisks()[2:4] {
		f.Add(repeated(disk), "")
	}
	for _, texts := range []map[int]string{
		{0: "KDMV", 12: "\x01", 28: "\x01", Sector: "#"}, {0: vhdCookie, 63: "\x03"}, {Sector: vhdCookie, Sector + 63: "\x02"},
		{64: "\x7f\x10\xda\xbe", 76: "\x04"}, {148: "400"}, {0: "#\ncreateType"}, {0: "\x50\x2a\x4d\x18"},
	} {
		f.Add(sectorsWith(2, texts), "")
	}
	f.Add([]byte("vhdxfile"), "\x06\xa2\x7c\x8b\x90\x47\x9a\x4b\xb8\xfe\x57\x5f\x05\x0f\x88\x6e\x00\x00\x03\x00\x00\x00\x00\x00"+
		"\x37\x67\xa1\xca\x36\xfa\x43\x4d\xb3\xb6\x33\xf0\xaa\x44\xe7\x6b\x28\x00\x00\x00\x02")
	f.Fuzz(func(t *testing.T, data []byte, far string) {
		if far != "" {
			data = slices.Concat(data, make([]byte, max(0, farAt-len(data))), []byte(far))
		}
		file, size := &meteredFile{ReaderAt: bytes.NewReader(data)}, int64(len(data))
		format, err := Of(file, size)
		if err != nil {
			t.Fatal(err)
		}
		// qemu must not take a raw disk for a qcow2, which can name other files.
		if format == Raw && bytes.HasPrefix(data, []byte("QFI\xfb")) {
			t.Fatal("a qcow2 counts as raw")
		}
		if size >= HeadSize && format != FixedVHD && format != dmg && OfHead(data[:HeadSize]) != format {
			t.Fatalf("the file is %s, and the stream %s", format, OfHead(data[:HeadSize]))
		}
		if err := CheckWhole(file, size, format); err != nil && !format.Foreign() || file.bytes > 256<<10 {
			t.Fatalf("%s: read %d bytes, and got %v", format, file.bytes, err)
		}
		// This runs in the agent, without a limit of its own.
		heap.AtMost(t, 128<<20, func() { OtherArch(file); BootOf(file) })
		if file.bytes > 128<<20 {
			t.Fatalf("read %d bytes", file.bytes)
		}
		if !format.Packed() {
			Peek(bytes.NewReader(data), size)
		}
		raw := data[:min(len(data), 64*Sector)]
		got := make([]byte, len(raw))
		if _, err := contentOf(bytes.NewReader(qcow2Of(raw, 0, nil))).ReadAt(got, 0); err != nil || !bytes.Equal(got, raw) {
			t.Fatalf("the content differs as qcow2 (%v)", err)
		}
	})
}
