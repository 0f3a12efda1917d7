package vm

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/claimlock"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/diskfile"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// stateVM returns a VM that has only its directories.
func stateVM(t *testing.T) *VM {
	t.Helper()
	needProgram(t, "qemu-img", "qemu-utils")
	v := &VM{dir: t.TempDir(), locks: claimlock.Dir(t.TempDir())}
	for _, dir := range []string{vmspec.State, filepath.Dir(machineFile)} {
		if err := os.MkdirAll(v.path(dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return v
}

func withRoot(base string) vmspec.Machine {
	return vmspec.Machine{Root: &vmspec.Root{Claim: "root", Image: "image", Base: base, SizeMB: 2048}}
}

// A root disk is a valid qcow2 file with the content of its image, which it does not need afterwards.
func TestRootDiskFromImage(t *testing.T) {
	const clusterSize = diskfile.ClusterSize
	for _, size := range []int64{512, clusterSize, 3*clusterSize + 512, 512 * mebibyte, 512*mebibyte + 1024} {
		raw := filepath.Join(t.TempDir(), "raw")
		f, err := os.Create(raw)
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range []int64{0, size / 2, size - 4} {
			if _, err := f.WriteAt([]byte("data"), at); err != nil {
				t.Fatal(err)
			}
		}
		f.Close()
		fromRaw, fromQcow2 := stateVM(t), stateVM(t)
		qemuImg(t, "convert", "-c", "-O", "qcow2", raw, raw+".qcow2")
		for base, v := range map[string]*VM{raw: fromRaw, raw + ".qcow2": fromQcow2} {
			if err := v.Prepare(t.Context(), withRoot(base)); err != nil {
				t.Fatalf("%d bytes: %v", size, err)
			}
			qemuImg(t, "check", "-q", v.path(vmspec.RootDisk))
			qemuImg(t, "compare", raw, v.path(vmspec.RootDisk))
			if err := diskfile.CheckQcow2(v.path(vmspec.RootDisk)); err != nil {
				t.Error(err)
			}
		}
	}
}

// qemu opens the files of a volume as root. A container that had the volume must not get other files that way.
func TestRootVolumeIsChecked(t *testing.T) {
	outside := filepath.Join(t.TempDir(), "outside")
	if err := os.WriteFile(outside, make([]byte, 512), 0o600); err != nil {
		t.Fatal(err)
	}
	image := func(options ...string) func(string) error {
		return func(at string) error {
			qemuImg(t, append(append([]string{"create", "-f", "qcow2"}, options...), at, "1M")...)
			return nil
		}
	}
	link := func(at string) error { return os.Symlink(outside, at) }
	raw := func(at string) error { return os.WriteFile(at, make([]byte, 512), 0o600) }
	for _, tc := range []struct {
		file   string
		create func(at string) error
		want   string
	}{
		{vmspec.RootDisk, link, "not a regular file"},
		{vmspec.RootDisk, image("-F", "raw", "-b", outside), "more than one file"},
		{vmspec.RootDisk, image("-o", "data_file="+outside+".data"), "more than one file"},
		{vmspec.RootDisk, raw, "not in qcow2 format"},
		{vmspec.FirmwareVars, link, "not a regular file"},
		{diskfile.DataDisk, raw, "use a new claim"},
	} {
		v := stateVM(t)
		if err := tc.create(v.path(tc.file)); err != nil {
			t.Fatal(err)
		}
		m := withRoot("")
		m.FirmwareVars = outside
		if err := v.Prepare(t.Context(), m); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s: got error %v, want %q", tc.file, err, tc.want)
		}
	}
}

func TestMissingSwtpm(t *testing.T) {
	v := stateVM(t)
	t.Setenv("PATH", t.TempDir())
	const want = "install the package swtpm"
	if err := v.Prepare(t.Context(), vmspec.Machine{TPMUser: 1000}); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got error %v, want %q", err, want)
	}
}
