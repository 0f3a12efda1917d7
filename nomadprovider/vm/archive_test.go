package vm

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/machine/guest"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// archived returns the files of an archive.
func archived(t *testing.T, disk string) map[string]string {
	t.Helper()
	data, err := os.ReadFile(disk)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]string{}
	for r := tar.NewReader(bytes.NewReader(data)); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return out
		}
		if err != nil {
			t.Fatal(err)
		}
		content, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		out[h.Name] = string(content)
	}
}

func archiveEntries(disk string, files ...agentapi.Entry) []agentapi.Entry {
	p := &agentapi.Process{Env: []agentapi.Variable{{Name: "A", Value: []byte("b")}}}
	return append(append([]agentapi.Entry{{Disk: disk, Archive: true, SizeMB: 1, Process: p}}, files...),
		agentapi.Entry{End: true})
}

func TestArchive(t *testing.T) {
	disk := filepath.Join(t.TempDir(), "pod.tar")
	long := strings.Repeat("long", 50_000)
	for _, step := range []struct{ data, want string }{{long, long}, {"short", "short"}, {"short", "short"}} {
		if err := write(t, archiveEntries(disk, file("volumes/v/a", step.data))...); err != nil {
			t.Fatal(err)
		}
		if got := archived(t, disk); got["volumes/v/a"] != step.want || got["environ"] != "A=b\x00" || got["apply"] == "" {
			t.Errorf("%.80q", got)
		}
		if info, err := os.Stat(disk); err != nil || info.Size() != 1<<20 || info.Mode().Perm() != 0o600 {
			t.Errorf("%v, %v", info, err)
		}
		if env, err := environ(disk); err != nil || len(env) != 3 || env[0] != "A=b" ||
			!strings.HasPrefix(env[1], "PATH=/") || env[2] != "HOME=/root" {
			t.Errorf("environment %q, %v", env, err)
		}
		// No VM is running that could be outdated.
		if _, err := os.Stat(outdatedMark(disk)); !os.IsNotExist(err) {
			t.Errorf("the guest is marked as outdated: %v", err)
		}
	}
	if err := write(t, archiveEntries(disk, file("volumes/v/a", strings.Repeat("x", 1<<20)))...); err == nil ||
		!strings.Contains(err.Error(), "at most 1 MiB") {
		t.Errorf("too large: %v", err)
	}
	if err := write(t, archiveEntries(disk, file("../a", "x"))...); err == nil ||
		!strings.Contains(err.Error(), "outside") {
		t.Errorf("outside: %v", err)
	}
	data, err := os.ReadFile(disk)
	if err != nil {
		t.Fatal(err)
	}
	if n, err := archiveLength(data); err != nil || n%512 != 0 || n > 20<<10 {
		t.Errorf("%d, %v", n, err)
	}
}

// A guest that does not respond stays marked as outdated, and is updated later.
func TestArchiveBehind(t *testing.T) {
	disk := filepath.Join(t.TempDir(), "pod.tar")
	silent := filepath.Join(filepath.Dir(disk), "qa.sock")
	l, err := net.Listen("unix", silent)
	if err != nil {
		t.Fatal(err)
	}
	find := guest.Agent{Socket: silent}.Find
	calls := make(chan struct{}, 10)
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			conn.Close()
			calls <- struct{}{}
		}
	}()
	put := func(data string) *archive {
		a := newArchive(agentapi.Entry{Disk: disk, Archive: true, SizeMB: 1}, find)
		if err := errors.Join(a.Add(file("a", data)), a.tar.Close()); err != nil {
			t.Fatal(err)
		}
		return a
	}
	if err := put("one").make(); err != nil {
		t.Fatal(err)
	}
	if err := put("two").rewrite(); err != nil {
		t.Fatal(err)
	}
	if err := updateGuest(t.Context(), disk, find); !errors.Is(err, guest.ErrNoResponse) {
		t.Errorf("%v", err)
	}
	<-calls
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	changed := make(chan struct{}, 1)
	go func() { syncGuest(ctx, changed, disk, find); close(ended) }()
	<-calls
	changed <- struct{}{}
	<-calls
	l.Close() // the VM has ended; it reads the disk at its next boot
	changed <- struct{}{}
	for range 100 {
		if _, err := os.Stat(outdatedMark(disk)); err != nil {
			break
		}
		time.Sleep(20 * time.Millisecond)
	}
	if _, err := os.Stat(outdatedMark(disk)); err == nil {
		t.Error("a stopped guest is marked as outdated")
	}
	cancel()
	<-ended
}

// inGuest runs a script as root in a mount namespace with an empty /run and /mnt.
func inGuest(t *testing.T, script string, args ...string) string {
	t.Helper()
	need.Root(t)
	needProgram(t, "busybox", "busybox-static")
	full := "set -e; mount -t tmpfs run /run; mount -t tmpfs tmp /mnt; " + script
	out, err := exec.Command("unshare", append([]string{"-m", "sh", "-c", full, "sh"}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return string(out)
}

// The guest applies an archive: it updates the files of volumes atomically, adds and removes files, and mounts volumes.
func TestApply(t *testing.T) {
	dir := t.TempDir()
	mounts := agentapi.Entry{File: "mounts", Data: []byte("files 'v'\nshow 'volumes/v' '/mnt/a dir' 'ro'\n" +
		"show 'volumes/v/one' '/mnt/file' 'ro'\nmemory 'm' 'mode=0777,size=1m'\n" +
		"show 'disks/m/sub' '/mnt/m' 'rw'\n"), Mode: 0o600}
	for name, files := range map[string][]agentapi.Entry{
		"first": {file("volumes/v/one", "1"), file("volumes/v/two", "2"), file("volumes/v/.hidden", "h"),
			file("volumes/v/sub/file", "s")},
		"second": {file("volumes/v/one", "11"), file("volumes/v/three", "3")},
	} {
		if err := write(t, archiveEntries(filepath.Join(dir, name), append(files, mounts)...)...); err != nil {
			t.Fatal(err)
		}
	}
	for _, sh := range []string{"sh", "busybox sh"} {
		script := `
unpack() {
	mkdir -p /run/nomad-kubelet/$2; tar -xmf "$1" -C /run/nomad-kubelet/$2
	` + sh + ` /run/nomad-kubelet/$2/apply /run/nomad-kubelet/$2 $2
}
unpack "$1/first" boot
cd "/mnt/a dir"; cat one two .hidden sub/file /mnt/file; echo; readlink one; link=$(readlink ..data)
if touch x 2>/dev/null; then echo writable; fi; echo w >/mnt/m/w; cat /mnt/m/w
unpack "$1/second" live
cat one three; ls; ls -d .hidden 2>/dev/null || true
[ "$link" != "$(readlink ..data)" ] && echo changed; link=$(readlink ..data)
unpack "$1/second" live
[ "$link" = "$(readlink ..data)" ] && echo same
cd /; ls /run/nomad-kubelet; stat -c %a /run/nomad-kubelet/environ`
		want := "12hs1\n..data/one\nw\n113one\nthree\nchanged\nsame\ndisks\nenv\nenviron\nrun\nvolumes\n400\n"
		if got := inGuest(t, script, dir); got != want {
			t.Errorf("%s: %q, want %q", sh, got, want)
		}
	}
}

// notingWay is a [guest.Way] that only notes its command.
type notingWay struct {
	guest.Way
	command guest.Process
}

func (w *notingWay) Run(_ context.Context, c guest.Process) (int, error) {
	w.command = c
	return 0, nil
}

// The guest program signals an update at its timeout, at a suspend, and at a restart of the agent. The update leaves no
// copy of the files behind, and the next one completes it.
func TestInterruptedUpdate(t *testing.T) {
	dir, w := t.TempDir(), &notingWay{}
	for _, name := range []string{"old", "new"} {
		succeed(t, write(t, archiveEntries(filepath.Join(dir, name),
			file("mounts", "files v\n"), file("volumes/v/"+name, name))...))
	}
	disk := filepath.Join(dir, "new")
	succeed(t, os.WriteFile(outdatedMark(disk), nil, 0o600),
		updateGuest(t.Context(), disk, func(context.Context) (guest.Way, error) { return w, nil }))
	const script = `cd "$1"; signal=$2; shift 2; "$@" <old
mkdir /mnt/bin; printf '#!/bin/sh\n[ "$2" != ..data/new ] || kill -%s 0\nexec busybox ln "$@"' $signal >/mnt/bin/ln
chmod +x /mnt/bin/ln; if (PATH=/mnt/bin:$PATH setsid "$@" <new; exit) 2>/dev/null; then echo not interrupted; fi
"$@" <new; cd /run/nomad-kubelet; ls . volumes/v; ls -d volumes/v/..[0-9]* | wc -l`
	got := inGuest(t, script, append([]string{dir, strconv.Itoa(w.command.HangUp)}, w.command.Argv...)...)
	if want := ".:\ndisks\nenv\nenviron\nrun\nvolumes\n\nvolumes/v:\nnew\n1\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
