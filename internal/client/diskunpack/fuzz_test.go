package diskunpack

import (
	"archive/tar"
	"bytes"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskformat"
)

// pack puts one layer around data: g for gzip, x for xz, z for zstd, or else an archive. That has data under each name.
func pack(kind byte, names string, data []byte) []byte {
	var out bytes.Buffer // it takes all, and the options are valid
	var w io.WriteCloser
	switch kind {
	case 'g':
		w, _ = gzip.NewWriterLevel(&out, gzip.StatelessCompression)
	case 'x':
		w, _ = xz.WriterConfig{DictCap: 1 << 16}.NewWriter(&out)
	case 'z':
		w, _ = zstd.NewWriter(&out, zstd.WithWindowSize(1<<12), zstd.WithEncoderLevel(zstd.SpeedFastest),
			zstd.WithEncoderConcurrency(1))
	default:
		archive := tar.NewWriter(&out)
		for _, name := range strings.SplitN(names, " ", 4) {
			_ = archive.WriteHeader(&tar.Header{Name: name, Size: int64(len(data))}) // skips an invalid name
			_, _ = archive.Write(data)
		}
		w, data = archive, nil
	}
	_, _ = w.Write(data)
	_ = w.Close()
	return out.Bytes()
}

// digest has the size and the checksum of what is written to it.
type digest struct {
	size int64
	sum  uint32
}

func (d *digest) Write(p []byte) (int, error) {
	d.size, d.sum = d.size+int64(len(p)), crc32.Update(d.sum, crc32.IEEETable, p)
	return len(p), nil
}

// unpackBounded runs the code of the child in this process, where the fuzzer sees its branches.
func unpackBounded(t *testing.T, file []byte) (got digest, err error) {
	const disk DiskSize = 1
	err = (&unpacker{to: &got, disk: disk}).unpack(bytes.NewReader(file), 0)
	if got.size > disk.fileLimit()+bufferSize || got.size > disk.fileLimit() && err == nil {
		t.Fatalf("wrote %d bytes (%v)", got.size, err)
	}
	return got, err
}

// data is unpacked as it is, and inside the layers. A checksum would stop most changes of an inner layer.
func FuzzUnpack(f *testing.F) {
	disk := bytes.Repeat([]byte{0, 1}, diskformat.Sector/2)
	for _, layers := range []string{"g", "x", "z", "t", "gtx", "zzzz"} {
		f.Add(disk, layers, "a.ovf a.mf ../disk.vmdk", uint16(30))
		f.Add(pack(layers[0], "disk", disk), layers[1:], "disk", uint16(1))
	}
	for _, names := range []string{"a b", "a.ovf a.vmdk.000000001", "._a Vagrantfile", "a.ovf.gz pad a.iso"} {
		f.Add(disk, "t", names, uint16(0))
	}
	f.Add([]byte("\x42\x5a\x68\x31\x31\x41\x59\x26\x53\x59\xf8\x7d\x84\x8e\x00\x00\x7f\xc0\x00\x60"+
		"\x00\x20\x00\x30\x80\x2a\x69\x00\x40\x1c\x5d\xc9\x14\xe1\x42\x43\xe1\xf6\x12\x38"), "t", "a.bz2", uint16(0))
	f.Add(slices.Concat(pack('g', "", disk), pack('g', "", disk), []byte("signature")), "", "", uint16(0))
	f.Add([]byte("\x28\xb5\x2f\xfd\x00\x98\x01\x00\x00"), "", "", uint16(0))                             // a window of 512 MiB
	f.Add([]byte("\x28\xb5\x2f\xfd\x00\x38"+strings.Repeat("\x02\x00\x10\x00", 520)), "", "", uint16(0)) // 65 MiB of zeros
	f.Fuzz(func(t *testing.T, data []byte, layers, names string, cut uint16) {
		want, invalid := unpackBounded(t, data)
		plain := !diskformat.OfHead(data[:min(len(data), diskformat.HeadSize)]).Packed()
		if plain && (invalid != nil || want != digest{int64(len(data)), crc32.ChecksumIEEE(data)}) {
			t.Fatalf("a plain file has changed (%v)", invalid)
		}
		if layers = layers[:min(len(layers), mostLayers+1)]; layers == "" || len(data) == 0 || len(data) > 64<<10 {
			return
		}
		for _, kind := range []byte(layers) {
			if data = pack(kind, names, data); !diskformat.OfHead(data).Packed() {
				return // an archive without a valid name
			}
		}
		switch got, err := unpackBounded(t, data); {
		case err == nil && (got != want || invalid != nil || len(layers) > mostLayers):
			t.Fatalf("got %v, but %v without the layers (%v)", got, want, invalid)
		case err != nil && plain && len(layers) <= mostLayers && strings.Trim(layers, "gxz") == "":
			t.Fatal(err)
		case err != nil:
			return
		}
		// A download that broke off must not become a shorter disk.
		if data = data[:len(data)-int(cut)%len(data)]; diskformat.OfHead(data).Packed() {
			if got, err := unpackBounded(t, data); err == nil && got != want {
				t.Fatalf("got %v from the first %d bytes, want %v or an error", got, len(data), want)
			}
		}
	})
}
