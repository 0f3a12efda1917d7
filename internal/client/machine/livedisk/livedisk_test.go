package livedisk

import (
	"encoding/binary"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

func succeed(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestFirmwareOfAnotherMoment(t *testing.T) {
	dir := diskfile.Dir(t.TempDir())
	v := New(machine.New(t.Context(), machine.Config{Process: &qemuproc.Process{}, Dir: dir}), nil, nil)
	state := dir.Path(vmspec.TPMState + "/state")
	succeed(t, os.MkdirAll(dir.Path(vmspec.TPMState), 0o700), os.WriteFile(state, []byte("old"), 0o600))
	files, err := v.readFirmware(func() (*os.File, error) { return os.CreateTemp(t.TempDir(), "") })
	succeed(t, err, v.checkFirmware(files), os.WriteFile(state, []byte("new"), 0o600))
	if err := v.checkFirmware(files); !errors.Is(err, errFirmwareChanged) {
		t.Errorf("got %v", err)
	}
	for name, change := range map[string]func() error{
		"large": func() error { return os.Truncate(state, maxStateBytes+1) },
		"link":  func() error { return errors.Join(os.Remove(state), os.Symlink("/etc/passwd", state)) },
	} {
		succeed(t, os.Remove(state), os.WriteFile(state, nil, 0o600), change())
		if _, err := v.readFirmware(nil); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}

// Whatever qemu writes to the tables, a copy that is accepted has no more data than its file.
func FuzzDiskCopy(f *testing.F) {
	const table, data, size = 4 * diskfile.ClusterSize, 5 * diskfile.ClusterSize, 16*diskfile.ClusterSize - 512
	for _, entry := range []uint64{readsAsZero, 0, data, data | isCompressed, 1 << 40, offsetMask} {
		f.Add(uint64(table), uint64(readsAsZero), entry)
		f.Add(uint64(table), entry, entry)
		f.Add(entry, uint64(readsAsZero), uint64(data))
	}
	path := filepath.Join(f.TempDir(), "copy")
	f.Fuzz(func(t *testing.T, l1, most, last uint64) {
		image, err := diskfile.Overlay(size, "", "")
		image = append(image, make([]byte, 2*diskfile.ClusterSize)...)
		binary.BigEndian.PutUint64(image[l1Offset:], l1)
		for n := range 15 {
			binary.BigEndian.PutUint64(image[table+8*n:], most)
		}
		binary.BigEndian.PutUint64(image[table+8*15:], last)
		succeed(t, err, os.WriteFile(path, image, 0o600))
		c := &diskCopy{size: size}
		c.Raw = true
		c.file, err = os.Open(path)
		succeed(t, err)
		defer c.file.Close()
		err = c.finish(t.Context())
		if l1 == table && most == readsAsZero && (last == data) != (err == nil) && (last == data || last == 0) {
			t.Fatalf("got %v", err)
		} else if err != nil {
			return
		}
		stored := int64(0)
		for begin, end, err := c.Data(0); begin < size; begin, end, err = c.Data(end) {
			if stored += end - begin; err != nil || end <= begin || end > size || stored > int64(len(image)) {
				t.Fatalf("got the data from %d to %d, and %v", begin, end, err)
			}
		}
		if n, err := io.Copy(io.Discard, io.NewSectionReader(c, 0, 2*size)); n != size && !errors.Is(err, errGap) {
			t.Errorf("got %d bytes, and %v", n, err)
		}
	})
}
