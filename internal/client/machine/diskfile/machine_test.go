package diskfile

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/vmdefinition"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// A disk keeps the machine that has made it, until a pod asks for another.
func TestDiskKeepsItsMachine(t *testing.T) {
	for _, made := range []int{0, vmdefinition.Third} {
		dir := Dir(t.TempDir())
		if err := errors.Join(os.MkdirAll(dir.Path(vmspec.State), 0o700),
			dir.FillState(t.Context(), vmspec.Machine{Root: &vmspec.Root{SizeMB: 1, Definition: made}})); err != nil {
			t.Fatal(err)
		}
		third, asked := &vmspec.Root{Definition: vmdefinition.Third}, &vmspec.Root{Definition: vmdefinition.Third, Asked: true}
		if dir.NeedsEarlierMachine(third) != (made == 0) || dir.NeedsEarlierMachine(&vmspec.Root{}) {
			t.Errorf("the disk of version %d gets the wrong machine", made)
		}
		if dir.NeedsEarlierMachine(asked) || dir.NeedsEarlierMachine(third) {
			t.Errorf("the disk of version %d has not changed its machine", made)
		}
	}
}

// qemu 7.2 refuses direct I/O for a raw disk with a footer. Any other disk keeps its size, which a memory relies on.
func TestAlignDirect(t *testing.T) {
	const direct = vmdefinition.Direct
	for properties, want := range map[string]int64{"": 4608, direct: 8192, ",readonly=on" + direct: 4608} {
		file := t.TempDir() + "/disk.img"
		qemu := qemuproc.Parse(strings.Fields("qemu -drive driver=raw,file.filename=" + file + properties))
		if err := errors.Join(os.WriteFile(file, make([]byte, 4608), 0o600), Dir("/").AlignDirect(qemu)); err != nil {
			t.Fatal(err)
		}
		if info, _ := os.Stat(file); info.Size() != want {
			t.Errorf("%q: got %d bytes, want %d", properties, info.Size(), want)
		}
	}
}
