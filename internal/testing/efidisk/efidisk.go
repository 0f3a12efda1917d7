// Package efidisk makes disks that look like the cloud images of an architecture.
package efidisk

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/diskfs/go-diskfs/partition/gpt"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// New returns the path of a raw disk whose EFI system partition has files with these names in /EFI/BOOT.
func New(t *testing.T, loaders ...string) string {
	t.Helper()
	need.Programs(t, "mformat", "mmd", "mcopy")
	f, err := os.Create(filepath.Join(t.TempDir(), "disk.img"))
	if err != nil {
		t.Fatal(err)
	}
	const size = 8 << 20
	table := gpt.Table{ProtectiveMBR: true, LogicalSectorSize: 512, PhysicalSectorSize: 512, Partitions: []*gpt.Partition{
		{Index: 1, Start: 2048, End: 4094, Type: gpt.LinuxFilesystem},
		{Index: 2, Start: 4095, End: 4095 + 8191, Type: gpt.EFISystemPartition},
	}}
	if err := errors.Join(f.Truncate(size), table.Write(f, size), f.Close()); err != nil {
		t.Fatal(err)
	}
	const script = `esp="$0@@4095S"; mformat -i "$esp" -T 8192 -h 2 -s 32 ::; mmd -i "$esp" ::EFI ::EFI/BOOT
		for name; do echo | mcopy -i "$esp" - "::EFI/BOOT/$name"; done`
	if out, err := exec.Command("sh", append([]string{"-ec", script, f.Name()}, loaders...)...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return f.Name()
}
