package volumetar

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/filetree"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

func must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// disk returns a file system of its own, so that a sync does not wait for other tests.
func disk(t testing.TB) string {
	t.Helper()
	need.Root(t)
	dir := t.TempDir()
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=32m"))
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	need.That(t, unix.Removexattr(dir, "user.none") != unix.ENOTSUP, "user attributes on tmpfs (Linux 6.6)")
	return dir
}

func sample(t testing.TB) string {
	need.Root(t)
	dir := t.TempDir()
	filetree.Fill(t, dir)
	return dir
}

func pack(t testing.TB, dir string) []byte {
	t.Helper()
	var b bytes.Buffer
	_, err := Pack(t.Context(), &b, dir, false)
	must(t, err)
	return b.Bytes()
}

func unpack(t *testing.T, archive []byte, o Options) (dir string, s Summary, err error) {
	dir = disk(t)
	s, err = Unpack(t.Context(), bytes.NewReader(archive), dir, o)
	return dir, s, err
}

func gnuTar(t testing.TB, in []byte, dir, args string) []byte {
	t.Helper()
	need.Programs(t, "tar")
	var stderr bytes.Buffer
	cmd := exec.Command("tar", strings.Fields("--warning=no-timestamp "+args)...)
	cmd.Dir, cmd.Stdin, cmd.Stderr = dir, bytes.NewReader(in), &stderr
	out, err := cmd.Output()
	if err != nil || stderr.Len() > 0 {
		t.Fatalf("tar %s: %v: %s", args, err, &stderr)
	}
	return out
}

func same(t *testing.T, want, got string, ignored ...string) {
	t.Helper()
	ignore := cmpopts.IgnoreFields(filetree.File{}, ignored...)
	if diff := cmp.Diff(filetree.Describe(t, want), filetree.Describe(t, got), ignore); diff != "" {
		t.Error(diff)
	}
}

func TestCopy(t *testing.T) {
	from := sample(t)
	to, s, err := unpack(t, pack(t, from), Options{})
	must(t, err)
	same(t, from, to)
	if want := len(filetree.Describe(t, from)) - 1; s.Entries != int64(want) || s.Omitted != 0 {
		t.Errorf("got %+v, want %d entries", s, want)
	}
}

// Backups outlive releases, and their seal has a digest.
func TestStoredArchive(t *testing.T) {
	archive, err := os.ReadFile("testdata/volume-1.tar")
	must(t, err)
	to, _, err := unpack(t, archive, Options{})
	must(t, err)
	same(t, sample(t), to, "Modified")
}

func TestOthersRead(t *testing.T) {
	from, to := sample(t), disk(t)
	must(t, unix.Removexattr(from+"/shared", defaultACL)) // GNU tar would let the files inherit it
	gnuTar(t, pack(t, from), to, "-x --xattrs --xattrs-include=*")
	same(t, from, to)
	var err error
	for r := tar.NewReader(bytes.NewReader(pack(t, from))); err == nil; {
		_, err = r.Next()
	}
	if err != io.EOF {
		t.Errorf("archive/tar: %v", err)
	}
}

func TestArchivesOfGNUTar(t *testing.T) {
	from := sample(t)
	for args, lost := range map[string][]string{
		"-S --xattrs .": nil, "-S --xattrs --acls --sparse-version=0.0 .": nil, "-S --xattrs --sparse-version=0.1 .": nil,
		"-S --acls --xattrs --xattrs-include=user.* .": nil, "-S --xattrs . ./file ./shared ./numbers": nil,
		"-S --format=gnu --label=backup .": {"Xattrs", "Modified.Nsec"}, ".": {"Xattrs", "Modified.Nsec", "Sparse"},
	} {
		t.Run(args, func(t *testing.T) {
			to, _, err := unpack(t, gnuTar(t, nil, from, "-c "+args), Options{})
			must(t, err)
			same(t, from, to, lost...)
		})
	}
}

func TestPrivileges(t *testing.T) {
	from := disk(t)
	capability := append([]byte{1, 0, 0, 2, 0, 4}, make([]byte, 14)...)
	must(t, os.WriteFile(from+"/f", nil, 0o755), unix.Setxattr(from+"/f", "security.capability", capability, 0),
		unix.Setxattr(from+"/f", "trusted.a", []byte("b"), 0), unix.Mknod(from+"/null", unix.S_IFCHR, 0x103))
	var b bytes.Buffer
	if s, err := Pack(t.Context(), &b, from, false); err != nil || s.FirstOmitted != `the device "./null"` {
		t.Fatal(s, err)
	}
	for trusted, kept := range map[bool]int{true: 2, false: 0} {
		to, s, err := unpack(t, b.Bytes(), Options{Trusted: trusted})
		must(t, err)
		files := filetree.Describe(t, to)
		if len(files) != 2 || len(files["/f"].Xattrs) != kept || int(s.Omitted) != 2-kept {
			t.Errorf("trusted is %t: got %+v and %+v", trusted, s, files)
		}
	}
}

func TestDamage(t *testing.T) {
	from := disk(t)
	must(t, os.WriteFile(from+"/f", []byte("content"), 0o600), os.Truncate(from+"/f", 1<<20))
	ours := pack(t, from)
	for _, archive := range [][]byte{ours, gnuTar(t, nil, from, "-cS -b1 .")} {
		for n := 0; n < len(archive); n += block / 2 {
			if _, _, err := unpack(t, archive[:n], Options{}); !errors.Is(err, ErrTruncated) {
				t.Errorf("%d of %d bytes: %v", n, len(archive), err)
			}
		}
	}
	seal := bytes.Index(ours, []byte("seal "))
	for _, c := range []struct {
		archive []byte
		want    string
	}{
		{bytes.Replace(ours, []byte("content"), []byte("contend"), 1), "checksum"},
		{slices.Concat(ours[:seal&^(block-1)-block], zeroes[:]), "checksum"},
		{slices.Concat(ours[:seal+14], []byte("12345678"), ours[seal+22:]), "differs from the original"},
		{slices.Concat(ours, ours), "data follows"},
		{gnuTar(t, nil, from, "-cz ."), "compressed"},
	} {
		if _, _, err := unpack(t, c.archive, Options{}); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestFullDisk(t *testing.T) {
	from := t.TempDir()
	must(t, os.WriteFile(from+"/f", make([]byte, 40<<20), 0o600))
	archive := pack(t, from)
	for _, reserve := range []int64{0, 20 << 20} {
		to, _, err := unpack(t, archive, Options{FreeBytes: reserve})
		info, _ := os.Stat(to + "/f")
		if !errors.Is(err, unix.ENOSPC) || info.Size() > 32<<20-reserve+stride {
			t.Errorf("with a reserve of %d: wrote %d bytes, error %v", reserve, info.Size(), err)
		}
	}
}

// The time depends on the data, not on the size.
func TestHoles(t *testing.T) {
	from := disk(t)
	f, err := os.Create(from + "/f")
	must(t, err)
	defer f.Close()
	for _, n := range []int64{0, 2, 4, 100, 1 << 38} {
		_, err := f.WriteAt([]byte{1}, n*page)
		must(t, err)
	}
	if _, s, err := unpack(t, pack(t, from), Options{}); err != nil || s.Bytes != 4*page+1 {
		t.Error(s, err)
	}
	got, err := findExtents(int(f.Fd()), 1<<50+1, 4)
	if want := []extent{{0, 5 * page}, {100 * page, page}, {1 << 50, 1}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v (error: %v), want %v", got, err, want)
	}
}

func TestPackRefuses(t *testing.T) {
	dir := disk(t)
	fails := func(w io.Writer, want string) {
		t.Helper()
		if _, err := Pack(t.Context(), w, dir, false); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
	must(t, os.WriteFile(dir+"/f", make([]byte, 4*bufferSize), 0o600), os.Link(dir+"/f", dir+"/g"))
	fails(truncater(dir+"/f"), "has changed")
	release, ok := linkMemory.TryAcquire("", 64)
	if !ok {
		t.Fatal("an earlier walk has kept memory")
	}
	fails(io.Discard, "hard links")
	release()
	must(t, os.Mkdir(dir+"/m", 0o700), unix.Mount(t.TempDir(), dir+"/m", "", unix.MS_BIND, ""))
	fails(io.Discard, "mount point")
	root, err := os.OpenRoot(dir)
	must(t, err, unix.Unmount(dir+"/m", 0))
	must(t, root.MkdirAll(strings.Repeat(strings.Repeat("d", 200)+"/", 21), 0o700), root.Close())
	fails(io.Discard, "longer than")
}

type truncater string

func (path truncater) Write(p []byte) (int, error) { return len(p), os.Truncate(string(path), 0) }

func TestPackBesideAWriter(t *testing.T) {
	dir, outside := disk(t), t.TempDir()
	must(t, os.WriteFile(outside+"/f", []byte("SECRET"), 0o600), os.Mkdir(dir+"/0", 0o700), os.Symlink(outside, dir+"/1"),
		os.WriteFile(dir+"/2", nil, 0o600), os.Symlink(outside+"/f", dir+"/3"), unix.Mkfifo(dir+"/4", 0o600))
	var stop atomic.Bool
	var writer sync.WaitGroup
	defer writer.Wait()
	defer stop.Store(true)
	writer.Go(func() {
		for i := 0; !stop.Load(); i++ {
			_ = unix.Renameat2(0, fmt.Sprint(dir, "/", i%5), 0, fmt.Sprint(dir, "/", i/5%5), unix.RENAME_EXCHANGE)
			_ = os.WriteFile(dir+"/changing", make([]byte, i%3*page), 0o600)
			_ = os.Rename(dir+"/changing", dir+"/gone")
		}
	})
	to := disk(t)
	for range 200 {
		var b bytes.Buffer
		if _, err := Pack(t.Context(), &b, dir, true); err != nil || bytes.Contains(b.Bytes(), []byte("SECRET")) {
			t.Fatalf("the archive has a file from outside, or: %v", err)
		}
		must(t, os.RemoveAll(to+"/v"), os.Mkdir(to+"/v", 0o700))
		_, err := Unpack(t.Context(), &b, to+"/v", Options{})
		must(t, err)
	}
}

func craft(headers ...tar.Header) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, h := range headers {
		if err := w.WriteHeader(&h); err != nil {
			panic(err)
		}
	}
	w.Close()
	return bytes.ReplaceAll(b.Bytes(), []byte("gnu.sparse"), []byte("GNU.sparse")) // archive/tar drops these records
}

// hostile returns archives, by a part of their error.
func hostile() map[string][][]byte {
	link := func(kind byte, name, to string) tar.Header {
		return tar.Header{Typeflag: kind, Name: name, Linkname: to}
	}
	holes := func(list string) []byte {
		return craft(tar.Header{Name: "f", PAXRecords: map[string]string{"gnu.sparse.size": "9", "gnu.sparse.map": list}})
	}
	up, victim := link(tar.TypeSymlink, "up", ".."), link(tar.TypeSymlink, "v", "../victim")
	return map[string][][]byte{
		"leaves the volume": {
			craft(tar.Header{Name: "a/../../victim"}), craft(tar.Header{Name: "/victim"}),
			craft(link(tar.TypeLink, "l", "../victim")),
		},
		"not a directory": {craft(up, tar.Header{Name: "up/victim"}), craft(up, tar.Header{Name: "up/"})},
		"link to":         {craft(up, link(tar.TypeLink, "l", "up/victim")), craft(link(tar.TypeLink, "l", "."))},
		"is a directory":  {craft(link(tar.TypeSymlink, ".", ".."))},
		"devices":         {craft(link(tar.TypeChar, "c", "")), craft(link(tar.TypeBlock, "b", ""))},
		"longer than":     {craft(tar.Header{Name: strings.Repeat("d/", 3000)})},
		"out of range":    {craft(tar.Header{Name: "f", Uid: math.MaxUint32})},
		"list of holes":   {holes("0,5"), holes("5,0,1,0"), holes("5,9223372036854775807")},
		"larger than":     {craft(tar.Header{Name: strings.Repeat("n", maxRecords), Format: tar.FormatGNU})},
		"<nil>":           {craft(victim, tar.Header{Name: "v"}), craft(victim, link(tar.TypeLink, "l", "v"))},
	}
}

// contained unpacks an archive below dir, and checks that it has done no harm.
func contained(t *testing.T, dir string, archive []byte) error {
	volume := dir + "/volume"
	must(t, os.RemoveAll(volume), os.Mkdir(volume, 0o700), os.WriteFile(dir+"/victim", []byte("mine"), 0o600))
	outside := func() (st [2]unix.Stat_t) {
		must(t, unix.Lstat(dir, &st[0]), unix.Lstat(dir+"/victim", &st[1]))
		return st
	}
	before := outside()
	_, err := Unpack(t.Context(), bytes.NewReader(archive), volume, Options{})
	if after := outside(); after != before {
		t.Errorf("files outside of the volume have changed from %+v to %+v", before, after)
	}
	must(t, filepath.WalkDir(volume, func(path string, d fs.DirEntry, _ error) error {
		if d.Type()&fs.ModeDevice != 0 {
			t.Errorf("%q is a device", path)
		}
		return nil
	}))
	return err
}

func TestHostileArchives(t *testing.T) {
	dir := disk(t)
	for want, archives := range hostile() {
		for i, archive := range archives {
			if err := contained(t, dir, archive); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("archive %d: got %v, want %q", i, err, want)
			}
		}
	}
}

func FuzzUnpack(f *testing.F) {
	from, dir := sample(f), disk(f)
	f.Add(pack(f, from+"/shared"))
	f.Add(gnuTar(f, nil, from, "-cS -b1 tail hole"))
	f.Add(gnuTar(f, nil, from, "-cS -b1 --acls --no-recursion tail shared"))
	for _, archives := range hostile() {
		for _, archive := range archives {
			f.Add(archive[:min(len(archive), page)])
		}
	}
	f.Fuzz(func(t *testing.T, archive []byte) {
		archive = bytes.Clone(archive)
		for rest := archive; len(rest) >= block; rest = rest[block:] { // or few changes would get past the checksum
			if h := (*header)(rest); bytes.HasPrefix(h.magic(), []byte("ustar")) {
				clear(h.checksum())
				putOctal(h.checksum(), h.sum())
			}
		}
		_ = contained(t, dir, archive)
	})
}
