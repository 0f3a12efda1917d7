package fsgroup

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// volume runs a script in a new volume "v", beside the private directory "outside" with the file "secret".
func volume(t *testing.T, script string) {
	need.Root(t)
	t.Chdir(t.TempDir())
	sh(t, "umask 077; mkdir v outside; touch outside/secret; cd v; "+script)
	t.Cleanup(func() { expect(t, map[string]string{"outside": "0:0 700", "outside/secret": "0:0 600"}) })
}

func sh(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

func expect(t *testing.T, files map[string]string) {
	t.Helper()
	for name, want := range files {
		var st unix.Stat_t
		err := unix.Lstat(name, &st)
		if got := fmt.Sprintf("%d:%d %o", st.Uid, st.Gid, st.Mode&^unix.S_IFMT); err != nil || got != want {
			t.Errorf("%s has %s (%v), want %s", name, got, err, want)
		}
	}
}

func apply(t *testing.T, c Change) Result {
	t.Helper()
	r, err := Apply(t.Context(), "v", c)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestApply(t *testing.T) {
	volume(t, `mkdir d mount many; touch d/f program; chown 5 d/f; chmod 400 d/f; chmod 6775 program; ln d/f hard
		mkfifo fifo; ln -s ../outside dirlink; ln -s ../outside/secret link; ln -s nothing dangling
		mount --bind ../outside mount; cd many; seq 1000 | xargs touch`)
	t.Cleanup(func() { sh(t, "umount v/mount") })
	if r := apply(t, Change{GID: 7}); r != (Result{}) {
		t.Errorf("%+v", r)
	}
	expect(t, map[string]string{
		"v": "0:7 2770", "v/d": "0:7 2770", "v/d/f": "5:7 660", "v/program": "0:7 6775", "v/fifo": "0:7 660",
		"v/link": "0:7 777", "v/dangling": "0:7 777",
	})
	sh(t, `! find v/many ! -group 7 | grep .`)
}

func TestPolicy(t *testing.T) {
	for _, c := range []struct {
		top            string
		onRootMismatch bool
		file           string
	}{
		{"chgrp 7 .; chmod 2770 .", true, "0:0 600"},
		{"chgrp 7 .; chmod 2770 .", false, "0:7 660"},
		{"chgrp 8 .; chmod 2770 .", true, "0:7 660"},
		{"chgrp 7 .; chmod 0777 .", true, "0:7 660"},
		{"chgrp 7 .; chmod 2750 .", true, "0:7 660"},
	} {
		t.Run(fmt.Sprint(c.top, c.onRootMismatch), func(t *testing.T) {
			volume(t, "touch f; "+c.top)
			apply(t, Change{GID: 7, OnRootMismatch: c.onRootMismatch})
			expect(t, map[string]string{"v/f": c.file})
		})
	}
}

// endsAfter is a context that ends when a number of files were visited.
type endsAfter struct {
	context.Context
	files   int64
	visited atomic.Int64
}

func (c *endsAfter) Err() error {
	if c.visited.Load() >= c.files {
		return context.Canceled
	}
	return nil
}

// A walk that ends at any file is complete for neither the new group nor the former one.
func TestInterruptedWalk(t *testing.T) {
	volume(t, "mkdir a b; touch a/1 a/2 b/1 f")
	for files := range int64(7) {
		for _, next := range []int64{7, 8} {
			apply(t, Change{GID: 7})
			ctx := &endsAfter{Context: t.Context(), files: files}
			if _, err := Apply(ctx, "v", Change{GID: 8, Progress: &ctx.visited}); !errors.Is(err, context.Canceled) {
				t.Fatalf("after %d files: %v", files, err)
			}
			apply(t, Change{GID: next, OnRootMismatch: true})
			sh(t, fmt.Sprintf(`! find v ! -group %d | grep .`, next))
		}
	}
}

func TestWriterSwapsLinksIn(t *testing.T) {
	volume(t, "mkdir d; touch f d/secret; ln -s ../outside d.link; ln -s ../outside/secret f.link")
	ctx, stop := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop()
	writer.Go(func() {
		for ctx.Err() == nil {
			for _, name := range []string{"v/d", "v/f"} {
				if err := unix.Renameat2(unix.AT_FDCWD, name, unix.AT_FDCWD, name+".link", unix.RENAME_EXCHANGE); err != nil {
					t.Error(err)
					return
				}
			}
		}
	})
	for gid := range int64(2000) {
		apply(t, Change{GID: gid + 1})
	}
}

func TestRefusals(t *testing.T) {
	volume(t, "touch f fixed; chattr +i fixed; mkdir -p "+strings.Repeat("d/", maxDepth+5))
	t.Cleanup(func() { sh(t, "chattr -i v/fixed; rm -r v/d") })
	if r := apply(t, Change{GID: 7}); r.Refused != 2 || r.Reason == nil {
		t.Errorf("%+v, want the immutable file and the deep directory", r)
	}
	expect(t, map[string]string{"v": "0:7 2770", "v/f": "0:7 660", "v/fixed": "0:0 600"})
	for dir, gid := range map[string]int64{"v": -1, "v/f": 7, "missing": 7} {
		if _, err := Apply(t.Context(), dir, Change{GID: gid}); err == nil {
			t.Errorf("%s with group %d: no error", dir, gid)
		}
	}
}
