package imagevolume

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// layerOf returns a layer with an entry for each line: tar's type flag, a name, and the target of a link.
func layerOf(script string) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for line := range strings.Lines(script) {
		name, target, _ := strings.Cut(strings.TrimSpace(line[1:]), " ")
		h := &tar.Header{Typeflag: line[0], Name: name, Linkname: target, Mode: 0o4777, Uid: 7}
		if h.Typeflag == tar.TypeReg {
			h.Size = 1
		}
		if w.WriteHeader(h) == nil {
			_, _ = w.Write([]byte("x")[:h.Size]) // a buffer takes all
		}
	}
	_ = w.Close()
	return out.Bytes()
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// useEmptyRoot makes a small disk the root of this process, so that a layer that escapes cannot harm the machine.
func useEmptyRoot(t *testing.T) {
	dir := t.TempDir()
	must(t, unix.Mount("disk", dir, "tmpfs", 0, "size=16m"))
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	t.Chdir(dir)
	must(t, os.Mkdir("proc", 0o700), unix.Mount("proc", "proc", "proc", unix.MS_RDONLY, "subset=pid")) // for go-archive
	root, err := os.Open("/")
	must(t, err)
	t.Cleanup(func() { must(t, root.Chdir()); must(t, unix.Chroot("."), root.Close()) })
	must(t, unix.Chroot("."))
}

// describeOutside lists all files but those of /copy and /proc.
func describeOutside(t *testing.T) (list string) {
	must(t, filepath.Walk("/", func(path string, _ fs.FileInfo, err error) error {
		if path == "/copy" || path == "/proc" {
			return fs.SkipDir
		}
		var s unix.Stat_t
		err = errors.Join(err, unix.Lstat(path, &s))
		list += fmt.Sprintln(path, s.Ino, s.Mode, s.Uid, s.Nlink, s.Size, s.Mtim, s.Ctim)
		return err
	}))
	return list
}

// The image has two layers from scripts, because tar's checksum would stop most changes, and a third one as it is.
func FuzzLayers(f *testing.F) {
	need.Root(f)
	for _, scripts := range [][2]string{
		{"5 d\n0 d/f\n1 h d/f\n2 l d\n6 fifo", "0 l/g\n0 d/.wh.f\n0 d/.wh..wh..opq\n5 h"},
		{"2 l /other", "0 l/file\n0 l/new"},
		{"2 l /other", "0 l/.wh.file\n0 l/.wh..wh..opq"},
		{"2 l /other", "1 h l/file"},
		{"5 d\n2 d/up ..\n2 l d/up/..", "5 l/other\n0 l/new"},
		{"0 /other/file", "0 ../other/file"},
		{"1 h ../other/file", ""},
		{"0 .wh...", "0 .wh.."},
		{"2 . /other", "0 file"},
		{"0 .wh..wh.plnk/1\n1 h .wh..wh.plnk/1", "2 a b\n2 b a\n0 a/f"},
	} {
		f.Add(scripts[0], scripts[1], []byte{})
	}
	f.Add("", "", layerOf("0 "+strings.Repeat("long/", 60)+"ü"))
	f.Add("2 zeros /other/file", "", zstdOf(17, 1))
	f.Fuzz(func(t *testing.T, first, second string, third []byte) {
		useEmptyRoot(t)
		file, err := os.Create("/layers")
		must(t, err, os.Mkdir("/copy", 0o755), os.Mkdir("/other", 0o700), os.WriteFile("/other/file", []byte("kept"), 0o600))
		defer file.Close()
		layers, err := copyLayers(file, bytes.NewReader(tarOf(map[string][]byte{
			"0": layerOf("0 base"), "1": layerOf(first[:min(len(first), 4096)]), "2": layerOf(second[:min(len(second), 4096)]),
			"3": third[:min(len(third), 1<<20)], "manifest.json": []byte(`[{"Layers": ["0", "1", "2", "3"]}]`),
		})))
		must(t, err)
		before := describeOutside(t)
		if err := applyHere("/copy", file, layers[:1]); err != nil || !exists("/copy/base") {
			t.Fatalf("a sound layer is not applied: %v", err)
		}
		err = applyHere("/copy", file, layers[1:])
		if after := describeOutside(t); after != before {
			t.Fatalf("the files outside were\n%sand are\n%s(%v)", before, after, err)
		}
		// The runtime mounts this path, and would follow a link.
		if info, missing := os.Lstat("/copy"); missing != nil || !info.IsDir() {
			t.Fatalf("the copy is no directory: %v (%v)", missing, err)
		}
	})
}
