package volumestore

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

const mib = 1 << 20

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func sh(t *testing.T, script string, args ...string) string {
	t.Helper()
	out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return strings.TrimSpace(string(out))
}

// newStore returns a store. At the end, it deletes the volume "v", and checks that nothing is left.
func newStore(t *testing.T, parent string) Store {
	need.Root(t)
	need.File(t, "/dev/loop-control")
	need.Programs(t, "mkfs.ext4", "losetup")
	s := Store(filepath.Join(parent, "store"))
	t.Cleanup(func() {
		must(t, s.Delete(context.Background(), "v"))
		if left := sh(t, `find "$1" -mindepth 1 ! -name .sized ! -name .id ! -name .claims`, string(s)); left != "" {
			t.Errorf("left behind: %s", left)
		}
		s.awaitDetached(t)
	})
	return s
}

func (s Store) awaitDetached(t *testing.T) {
	t.Helper()
	for end := time.Now().Add(time.Minute); strings.Contains(sh(t, "losetup -l"), string(s)); {
		if time.Sleep(10 * time.Millisecond); time.Now().After(end) {
			t.Fatal("a loop device is left")
		}
	}
}

// fill makes the volume "v", with a file "f".
func (s Store) fill(t *testing.T, size int64) disk {
	t.Helper()
	must(t, s.Make(t.Context(), "v", size))
	must(t, os.WriteFile(s.path("v/f"), []byte("old"), 0o600))
	d, err := s.find("v")
	must(t, err)
	return d
}

func (s Store) expect(t *testing.T, text string, size int64) {
	t.Helper()
	dir, err := s.Open(t.Context(), "v")
	must(t, err)
	has, err := s.Size("v")
	if got := sh(t, `cat "$1/f"`, dir); got != text || has != size || err != nil {
		t.Fatalf("the volume has %q and size %d (%v), want %q and %d", got, has, err, text, size)
	}
}

func (d disk) expectReserved(t *testing.T) {
	t.Helper()
	var st unix.Stat_t
	if must(t, unix.Stat(d.image(), &st)); st.Blocks*512 < st.Size {
		t.Errorf("%d of the image's %d bytes are reserved", st.Blocks*512, st.Size)
	}
}

// reboot does to a volume what a reboot does.
func (s Store) reboot(t *testing.T, d disk) {
	must(t, d.locked(t.Context(), lockedDisk.unmount))
	must(t, os.Mkdir(d.mountPoint(), 0o700))
	s.awaitDetached(t)
}

func (s Store) write(size int) error { return os.WriteFile(s.path("v/big"), make([]byte, size), 0o600) }

func TestSizeIsEnforcedAndReserved(t *testing.T) {
	s := newStore(t, t.TempDir())
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			if err := s.Make(t.Context(), "v", 32*mib); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if got := sh(t, `ls -A "$1"; stat -Lc %a "$1"`, s.path("v")); got != "777" {
		t.Errorf("a new volume has the entries and the mode %q", got)
	}
	d := s.fill(t, 32*mib)
	d.expectReserved(t)
	must(t, s.write(24*mib))
	wantError(t, s.write(32*mib), unix.ENOSPC)
	sh(t, `cd "$1"; rm big; sync -f .; fstrim .. || true`, d.data())
	d.expectReserved(t)
	if err := s.Make(t.Context(), "v", 0); err == nil {
		t.Error("a sized volume passes for a plain one")
	}
}

func TestNeverAnEmptyDirectory(t *testing.T) {
	s := newStore(t, t.TempDir())
	d := s.fill(t, 16*mib)
	s.reboot(t, d)
	_, err := os.Stat(s.path("v"))
	wantError(t, err, fs.ErrNotExist)
	must(t, s.Make(t.Context(), "v", 16*mib))
	sh(t, `fallocate --dig-holes "$1"`, d.image())
	s.expect(t, "old", 16*mib)
	d.expectReserved(t)

	s.reboot(t, d)
	for _, damage := range []string{`dd if=/dev/zero of="$1" bs=4k count=1 conv=notrunc`, `rm "$1"`} {
		sh(t, damage, d.image())
		if _, err := s.Open(t.Context(), "v"); err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("after %s: %v", damage, err)
		}
	}
}

// bind mounts a volume as a container does.
func bind(t *testing.T, d disk) (dir string, release func()) {
	dir = filepath.Join(t.TempDir(), "data")
	sh(t, `mkdir "$2"; mount --bind "$1" "$2"`, d.data(), dir)
	release = sync.OnceFunc(func() { sh(t, `umount "$1"; rmdir "$1"`, dir) })
	t.Cleanup(release)
	return dir, release
}

// A second file system on the same image would destroy it.
func TestRemountJoinsAContainer(t *testing.T) {
	s := newStore(t, t.TempDir())
	d := s.fill(t, 16*mib)
	container, _ := bind(t, d)
	must(t, unix.Unmount(d.mountPoint(), 0))
	s.expect(t, "old", 16*mib)
	must(t, os.WriteFile(filepath.Join(container, "f"), []byte("new"), 0o600))
	s.expect(t, "new", 16*mib)
}

func TestGrow(t *testing.T) {
	s := newStore(t, t.TempDir())
	d := s.fill(t, 16*mib)
	_, release := bind(t, d)
	var want error
	if !canResizeMounted() {
		want = ErrInUse
	}
	// ext4 has no use for a last block group of 1 MiB.
	const size = 257 * mib
	for _, idle := range []bool{false, true} { // the second answer is wrong, and must do no harm
		wantError(t, s.Grow(t.Context(), "v", size, func() bool { return idle }), want)
		s.expect(t, "old", size)
	}
	release()
	for _, smaller := range []int64{0, 16 * mib} {
		must(t, s.Grow(t.Context(), "v", smaller, func() bool { return true }))
	}
	s.expect(t, "old", size)
	d.expectReserved(t)
	sh(t, `fallocate -l 230M "$1/big"`, d.data())

	// The machine has crashed in the middle of a growth.
	must(t, d.locked(t.Context(), func(d lockedDisk) error { return d.beginGrowth(320 * mib) }))
	s.reboot(t, d)
	s.expect(t, "old", 320*mib)
	sh(t, `fallocate -l 280M "$1/big"`, d.data())
}

func TestFullDisk(t *testing.T) {
	outer := newStore(t, t.TempDir())
	s := newStore(t, outer.fill(t, 64*mib).data())
	wantError(t, s.Make(t.Context(), "v", 52*mib), ErrNoSpace) // it would fit, but leave too little
	_, err := s.Size("v")
	wantError(t, err, fs.ErrNotExist)
	d := s.fill(t, 32*mib)
	wantError(t, s.Grow(t.Context(), "v", 64*mib, nil), ErrNoSpace)
	s.expect(t, "old", 32*mib)

	wantError(t, outer.write(64*mib), unix.ENOSPC)
	sum := sh(t, `cd "$1"; dd if=/dev/urandom of=big bs=1M count=24 conv=fsync status=none; cksum <big`, d.data())
	s.reboot(t, d)
	s.expect(t, "old", 32*mib)
	if got := sh(t, `cksum <"$1/big"`, d.data()); got != sum {
		t.Errorf("what was written on a full disk has the checksum %s, want %s", got, sum)
	}
}

func TestStaging(t *testing.T) {
	for _, size := range []int64{0, 16 * mib} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			s := newStore(t, t.TempDir())
			stage := func(text string) *Staging {
				st, err := s.Stage(t.Context(), "v", size)
				must(t, err)
				must(t, os.WriteFile(filepath.Join(st.Dir, "f"), []byte(text), 0o600))
				return st
			}
			must(t, stage("of a killed agent").watch.Close())
			s.fill(t, size)
			must(t, os.Rename(s.path("v"), s.path(deletedPrefix+"w")))
			tidy := s.Leftovers()
			first, second := stage("first"), stage("second")
			must(t, tidy(t.Context()))
			_, err := s.Open(t.Context(), "v")
			wantError(t, err, fs.ErrNotExist)

			must(t, errors.Join(first.Commit(t.Context(), false), first.Discard()))
			wantError(t, second.Commit(t.Context(), false), fs.ErrExist)
			s.expect(t, "first", size)
			must(t, errors.Join(second.Commit(t.Context(), true), second.Discard()))
			must(t, s.Leftovers()(t.Context()))
			s.expect(t, "second", size)
		})
	}
}

func TestNames(t *testing.T) {
	s := Store(t.TempDir())
	for _, name := range []string{"", "..", ".sized", "a/b"} {
		_, opened := s.Open(t.Context(), name)
		_, staged := s.Stage(t.Context(), name, 0)
		for _, err := range []error{opened, staged, s.Make(t.Context(), name, 0), s.Delete(t.Context(), name)} {
			wantError(t, err, ErrName)
		}
	}
}
