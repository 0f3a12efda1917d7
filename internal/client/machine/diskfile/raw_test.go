package diskfile

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

func TestKeepDisk(t *testing.T) {
	dir := t.TempDir()
	disk := filepath.Join(dir, "disk.img")
	if err := MakeRaw(agentapi.Entry{Disk: disk, Raw: true, SizeMB: 8, ReadOnly: true}); err == nil ||
		!strings.Contains(err.Error(), "has no disk.img") {
		t.Errorf("missing read-only disk: %v", err)
	}
	if err := MakeRaw(agentapi.Entry{Disk: disk, Raw: true, SizeMB: 8}); err != nil {
		t.Fatal(err)
	}
	info, err := os.Stat(disk)
	if err != nil || info.Size() != 8<<20 || info.Mode() != 0o600 {
		t.Errorf("%v, %v", info, err)
	}
	if err := os.WriteFile(disk, []byte("kept"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, readOnly := range []bool{false, true} {
		if err := MakeRaw(agentapi.Entry{Disk: disk, Raw: true, SizeMB: 16, ReadOnly: readOnly}); err != nil {
			t.Fatal(err)
		}
	}
	if data, err := os.ReadFile(disk); err != nil || string(data) != "kept" {
		t.Errorf("%q, %v", data, err)
	}
	if left, _ := os.ReadDir(dir); len(left) != 1 {
		t.Errorf("unexpected files: %v", left)
	}
}

// Other files that a container may have created at the disk's path are rejected.
func TestKeepDiskRefusesOthers(t *testing.T) {
	for name, put := range map[string]func(dir, disk string) error{
		"link":      func(_, disk string) error { return os.Symlink("/etc/passwd", disk) },
		"dangling":  func(_, disk string) error { return os.Symlink("nowhere", disk) },
		"directory": func(_, disk string) error { return os.Mkdir(disk, 0o700) },
		"two names": func(dir, disk string) error {
			other := filepath.Join(dir, "other")
			if err := os.WriteFile(other, nil, 0o600); err != nil {
				return err
			}
			return os.Link(other, disk)
		},
	} {
		dir := t.TempDir()
		disk := filepath.Join(dir, "disk.img")
		if err := put(dir, disk); err != nil {
			t.Fatal(err)
		}
		if err := MakeRaw(agentapi.Entry{Disk: disk, Raw: true, SizeMB: 8}); err == nil {
			t.Errorf("%s: accepted as a disk", name)
		}
	}
}
