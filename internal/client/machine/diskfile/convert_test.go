package diskfile

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
)

// A converted image has the content of the raw one, which never becomes a part of the header.
func FuzzConvertRaw(f *testing.F) {
	f.Add([]byte("QFI\xfb"), uint16(0), uint32(0))
	f.Add([]byte("across two clusters"), uint16(384), uint32(ClusterSize-3))
	f.Add([]byte{}, uint16(127), uint32(0))
	path := filepath.Join(f.TempDir(), "disk")
	f.Fuzz(func(t *testing.T, data []byte, sectors uint16, at uint32) {
		raw := make([]byte, (int(sectors)%1024+1)*512)
		copy(raw[int(at)%len(raw):], data)
		to, err := os.Create(path)
		succeed(t, err, convertRaw(t.Context(), to, bytes.NewReader(raw), uint64(len(raw))), to.Close())
		size, sizeErr := Qcow2Size(path)
		disk, err := os.ReadFile(path)
		succeed(t, sizeErr, err, os.Remove(path))
		offset := func(at uint64) uint64 { return binary.BigEndian.Uint64(disk[at:]) &^ (1 << 63) }
		const l1Field = 40
		got, l2 := make([]byte, size), offset(offset(l1Field))
		for i := range DivideUp(size, ClusterSize) {
			if cluster := offset(l2 + 8*i); cluster != 0 {
				copy(got[i*ClusterSize:], disk[cluster:][:ClusterSize])
			}
		}
		if !bytes.Equal(got, raw) {
			t.Error("the disk differs from its image")
		}
	})
}
