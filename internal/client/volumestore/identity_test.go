package volumestore

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// unplug puts an empty directory in the place of the store, as an unmount does.
func (s Store) unplug(t *testing.T) (plug func()) {
	away := filepath.Join(t.TempDir(), "disk")
	must(t, os.Rename(string(s), away))
	must(t, os.Mkdir(string(s), 0o700))
	return func() {
		must(t, os.RemoveAll(string(s)))
		must(t, os.Rename(away, string(s)))
	}
}

func (s Store) expectRefusal(t *testing.T) {
	t.Helper()
	ctx, before := t.Context(), sh(t, `find "$1"`, string(s))
	_, opened := s.Open(ctx, "v")
	_, sized := s.Size("v")
	_, staged := s.Stage(ctx, "new", 0)
	_, withdrawn := s.Withdraw(ctx, "v")
	for _, err := range []error{
		opened, sized, staged, withdrawn, s.Make(ctx, "new", 0), s.Delete(ctx, "v"), s.Grow(ctx, "v", mib, nil),
		s.SetLabel("v", label), s.Recognize(), s.Leftovers()(ctx),
	} {
		wantError(t, err, ErrDisk)
	}
	if l, err := s.List(); err != nil || l.Refusal == "" {
		t.Errorf("the listing is %v (error: %v), want a refusal", l, err)
	}
	if after := sh(t, `find "$1"`, string(s)); after != before {
		t.Errorf("the wrong disk had %q, and has %q", before, after)
	}
}

func TestRefusesWithoutItsDisk(t *testing.T) {
	s := Store(filepath.Join(t.TempDir(), "store"))
	s.fill(t, 0)
	plug := s.unplug(t)
	s.expectRefusal(t)
	plug()
	s.expect(t, "old", 0)

	plug = s.unplug(t)
	must(t, s.Accept())
	_, err := s.Open(t.Context(), "v")
	wantError(t, err, fs.ErrNotExist)
	must(t, s.Delete(t.Context(), "v"))
	must(t, s.Make(t.Context(), "w", 0))
	plug() // it hides the new volume
	s.expectRefusal(t)
	must(t, s.Accept())
	s.expect(t, "old", 0)
}

// The operator moves the volumes to their own disk with the commands of the manual. Later, that disk is not mounted.
func TestManualLeavesNoCopyBelowTheMountPoint(t *testing.T) {
	page, err := os.ReadFile("../../../docs/storage/client-disks.md")
	must(t, err)
	commands := regexp.MustCompile(`(?m)(^    sudo .*nomad-kubelet-volumes.*\n)+`).Find(page)
	dataDir, disk, below := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "below")
	s := Store(filepath.Join(dataDir, "nomad-kubelet-volumes"))
	s.fill(t, 0)
	script := strings.NewReplacer("sudo ", "", "/mnt/new", `"$2"`).Replace(string(commands))
	sh(t, "set -e; cd \"$1\"\n"+script, dataDir, disk)

	must(t, os.Rename(string(s), below)) // the mount
	must(t, os.Rename(disk, string(s)))
	must(t, s.Recognize())
	s.expect(t, "old", 0)
	must(t, s.Make(t.Context(), "newer", 0))

	must(t, os.Rename(string(s), disk))
	must(t, os.Rename(below, string(s)))
	s.expectRefusal(t)
	wantError(t, s.Delete(t.Context(), "newer"), ErrDisk)
}

// An earlier release has made the store, and its disk is mounted only after the new agent has started.
func TestStoreOfAnEarlierRelease(t *testing.T) {
	s := Store(filepath.Join(t.TempDir(), "store"))
	sh(t, `mkdir -p "$1/v"; echo old >"$1/v/f"`, string(s))
	plug := s.unplug(t)
	must(t, os.Mkdir(s.path("lost+found"), 0o700))
	must(t, s.Recognize())
	wantError(t, s.Delete(t.Context(), "v"), ErrDisk)
	plug()
	s.expect(t, "old", 0)
	must(t, s.Recognize())
	plug = s.unplug(t)
	s.expectRefusal(t)

	// Nomad is reinstalled with an empty data_dir.
	plug()
	must(t, os.Remove(s.expectedFile()))
	must(t, s.Recognize())
	s.expect(t, "old", 0)
	s.unplug(t)
	s.expectRefusal(t)
}
