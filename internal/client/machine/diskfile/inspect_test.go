package diskfile

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func succeed(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// An image that is accepted refers to no other file, and has a size for which a disk can be made.
func FuzzQcow2Header(f *testing.F) {
	for _, backing := range []string{"", "/image"} {
		data, err := Overlay(mebibyte, backing, "raw")
		succeed(f, err)
		f.Add(data[:512])
		for _, at := range []int{0, 7, 8, 16, 24, 35, 79, 100, 108} {
			changed := bytes.Clone(data[:512])
			changed[at] = 0xff
			f.Add(changed)
		}
	}
	path := filepath.Join(f.TempDir(), "image")
	f.Fuzz(func(t *testing.T, data []byte) {
		backing, _ := backingOf(bytes.NewReader(append(bytes.Clone(data), make([]byte, ClusterSize)...)))
		succeed(t, os.RemoveAll(path), os.WriteFile(path, data, 0o600))
		switch format, size, err := Inspect(path); {
		case err != nil:
		case size == 0 || size > maxSize || format == "raw" && size != uint64(len(data)):
			t.Errorf("got %s with %d bytes", format, size)
		case (format == "qcow2") != bytes.HasPrefix(data, []byte("QFI\xfb")):
			t.Errorf("got format %s", format)
		case format == "qcow2" && (backing != "" || [8]byte(data[8:]) != [8]byte{} || data[7] == 3 && data[79]&4 != 0):
			t.Error("the image refers to another file")
		}
	})
}
