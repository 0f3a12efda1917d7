package loopdisk_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/loopdisk"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/powercut"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func TestCutLosesWhatIsNotSynced(t *testing.T) {
	dir, cut := powercut.Disk(t)
	at := func(name string) string { return filepath.Join(dir, name) }
	write := func(name string) error { return os.WriteFile(at(name), []byte("data"), 0o600) }
	for range 2 {
		must(t, write("renamed"), write("new"), os.Rename(at("new"), at("renamed")), write("synced"))
		f, err := os.Open(at("synced"))
		must(t, err, f.Sync(), f.Close(), write("late"))
		cut()
		// The sync has also stored the name of the renamed file, but not its data.
		for name, want := range map[string]string{"synced": "data", "renamed": "", "late": ""} {
			if got, err := os.ReadFile(at(name)); string(got) != want || err != nil && name != "late" {
				t.Errorf("%s has %q (error: %v), want %q", name, got, err, want)
			}
		}
	}
}

// All these directories are on disks of this test, so a broken check harms nothing else.
func TestCutSparesOtherFileSystems(t *testing.T) {
	outer, _ := powercut.Disk(t)
	other, _ := powercut.Disk(t)
	for name, prepare := range map[string]func(dir string) error{
		"not-mounted": func(dir string) error { return os.Mkdir(dir, 0o755) },
		"link":        func(dir string) error { return os.Symlink(other, dir) },
		"other-disk": func(dir string) error {
			t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
			return errors.Join(os.Mkdir(dir, 0o755), unix.Mount(other, dir, "", unix.MS_BIND, ""))
		},
	} {
		dir := filepath.Join(outer, name)
		must(t, prepare(dir), os.WriteFile(dir+".img", nil, 0o600))
		if loopdisk.Disk(dir).Cut() == nil {
			t.Errorf("%s: the power was cut", name)
		}
		must(t, os.WriteFile(outer+"/alive", nil, 0o600), os.WriteFile(other+"/alive", nil, 0o600))
	}
}
