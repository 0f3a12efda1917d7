package podfs

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

const mib = 1 << 20

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// newStore returns a store with a share of 6 MiB, on a file system like /run.
func newStore(t *testing.T) *Store {
	need.Root(t)
	root := t.TempDir()
	must(t, unix.Mount("run", root, "tmpfs", 0, "size=8m,nr_inodes=1000"))
	t.Cleanup(func() { must(t, unix.Unmount(root, unix.MNT_DETACH)) })
	must(t, unix.Mount("", root, "", unix.MS_SHARED, ""))
	return New(root, 8*mib)
}

// put replaces the one file of a pod.
func (s *Store) put(allocation, namespace string, size int) error {
	u, err := s.Begin(allocation, "/owner/"+allocation)
	if err != nil {
		return err
	}
	u.SetNamespace(namespace)
	if err = u.Take(size, 1); err == nil {
		err = errors.Join(os.WriteFile(u.Dir+"/next", make([]byte, size), 0o600), os.Rename(u.Dir+"/next", u.Dir+"/f"))
	}
	return u.End(err)
}

func wantFull(t *testing.T, err error, text string) {
	t.Helper()
	if !errors.Is(err, ErrFull) || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v, want no room because of %q", err, text)
	}
}

func (s *Store) free(t *testing.T) (st unix.Statfs_t) {
	must(t, unix.Statfs(s.root, &st))
	return st
}

func TestFilesAppearWholeOnTheirOwnFileSystem(t *testing.T) {
	s := newStore(t)
	before := s.free(t)
	u, err := s.Begin("a", "/owner/a")
	must(t, err, u.Shared, u.Take(mib, 1), os.WriteFile(u.Dir+"/f", make([]byte, mib), 0o600))
	if owners, _ := s.Owners(); owners["a"] != "/owner/a" {
		t.Errorf("incomplete files have the owners %v", owners)
	}
	if _, err := os.Stat(s.root + "/a"); err == nil {
		t.Error("the files are there before the end")
	}
	must(t, u.End(nil))
	_, err = os.Stat(s.root + "/a/f")
	if after := s.free(t); err != nil || after.Bfree != before.Bfree || before.Ffree-after.Ffree > 2 {
		t.Errorf("the shared file system has gone from %+v to %+v (%v)", before, after, err)
	}
	wantFull(t, s.put("failed", "n", 7*mib), "a namespace may have 6 MiB")
	must(t, s.Remove("a"))
	if left, _ := os.ReadDir(s.root); len(left) > 0 {
		t.Errorf("%v remains", left)
	}
}

func TestShareOfANamespace(t *testing.T) {
	s := newStore(t)
	for i := range 3 {
		must(t, s.put(fmt.Sprint(i), "greedy", 2*mib-step))
	}
	wantFull(t, s.put("more", "greedy", mib), "6 MiB")
	must(t, s.put("small", "greedy", 4096), s.put("other", "other", mib))

	s = New(s.root, s.total) // the agent restarts
	for _, allocation := range []string{"0", "1", "2"} {
		s.Adopt(allocation, "greedy")
	}
	wantFull(t, s.put("more", "greedy", mib), "6 MiB")
	must(t, s.Remove("0"), s.put("more", "greedy", mib))
}

// After an upgrade, a pod can be above the share. It keeps its directory, and still gets its tokens.
func TestFilesOfAnEarlierRelease(t *testing.T) {
	s := newStore(t)
	dir := s.root + "/old"
	must(t, os.Mkdir(dir, 0o755), os.Symlink("/owner/old", filepath.Join(dir, podfiles.Owner)),
		os.WriteFile(dir+"/large", make([]byte, 3*mib), 0o600))
	s = New(s.root, 2*mib)
	s.Adopt("old", "n")
	for range 100 {
		must(t, s.put("old", "n", 4096))
	}
	wantFull(t, s.put("old", "n", mib), "a namespace may have")
	info, err := os.Lstat(dir)
	_, gone := os.Stat(dir + "/large")
	if owners, _ := s.Owners(); errors.Join(err, gone) != nil || !info.IsDir() || owners["old"] == "" {
		t.Errorf("the directory has changed: %v, %v, %v", err, gone, owners)
	}
	must(t, s.Remove("old"), s.put("new", "n", mib))
}

func TestOpenOldVersionsCount(t *testing.T) {
	s := newStore(t)
	var open []*os.File
	err := s.put("a", "n", mib)
	for ; err == nil && len(open) < 10; err = s.put("a", "n", mib) {
		f, err := os.Open(s.root + "/a/f")
		must(t, err)
		open = append(open, f)
	}
	wantFull(t, err, "6 MiB")
	for _, f := range open {
		f.Close()
	}
	must(t, s.put("a", "n", mib))
}

// The runtime creates subPaths and mount points without asking. An update gives it more room only within the share.
func TestDirectoriesOfTheRuntime(t *testing.T) {
	s := newStore(t)
	must(t, s.put("a", "n", 1))
	n := 0
	for range 2 {
		for n < 4*spareInodes && os.Mkdir(fmt.Sprint(s.root, "/a/", n), 0o700) == nil {
			n++
		}
		if n < spareInodes-inodeTolerance || n > spareInodes {
			t.Fatalf("got %d directories", n)
		}
		wantFull(t, s.put("a", "n", 1), "6 MiB")
	}
	must(t, s.put("b", "other", mib))
}

// If the runtime could not see a mount, the pod gets a directory. A quarter of the shared file system then stays free.
func TestDockerInAnotherMountNamespace(t *testing.T) {
	for propagation, seesMounts := range map[string]bool{"private": false, "slave": true} {
		t.Run(propagation, func(t *testing.T) {
			s := newStore(t)
			need.Programs(t, "unshare")
			// Only this store gets the propagation. The process must not disturb the clusters of other tests.
			cmd := exec.Command("unshare", "--mount", "--propagation=unchanged", "sh", "-ec",
				`mount --make-$1 $0; printf containerd >/proc/$$/comm; echo; read end`, s.root, propagation)
			cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
			in, err := cmd.StdinPipe()
			must(t, err)
			out, err := cmd.StdoutPipe()
			must(t, err, cmd.Start())
			defer func() { in.Close(); _ = cmd.Wait() }()
			_, err = out.Read(make([]byte, 1))
			must(t, err, os.WriteFile(s.root+"/others", make([]byte, 5*mib), 0o600), s.put("a", "n", 2*mib-step/2))
			_, err = os.Stat(fmt.Sprint("/proc/", cmd.Process.Pid, "/root", s.root, "/a/f"))
			if err != nil || isMount(s.root+"/a"+mountSuffix) != seesMounts {
				t.Errorf("the runtime gets %v, and a mount is wanted: %v", err, seesMounts)
			}
			if err = s.put("b", "n", mib/2); seesMounts {
				must(t, err)
			} else {
				wantFull(t, err, "three quarters full")
			}
		})
	}
}
