package vmimage

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/sha512"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/filelock"
)

// checkDisk accepts all files except those that begin with "no disk".
func checkDisk(path string) error {
	data, err := os.ReadFile(path)
	if err == nil && bytes.HasPrefix(data, []byte("no disk")) {
		err = errors.New("is not a disk image")
	}
	return err
}

// newCache returns a cache with free space, even if the disk of this machine is full.
func newCache(t *testing.T) *Cache {
	t.Helper()
	c, err := Open(filepath.Join(t.TempDir(), "cache"), checkDisk)
	if err != nil {
		t.Fatal(err)
	}
	c.setDisk(t, 1<<40, 0)
	return c
}

// files returns the names of the files in a subdirectory of the cache.
func (c *Cache) files(t *testing.T, dir string) (out []string) {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(c.dir, dir))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		out = append(out, e.Name())
	}
	return out
}

// server is a web server that counts requests and sent images.
type server struct {
	*httptest.Server
	requests, sent atomic.Int32
	// content is the image. The path /endless sends it without its length.
	content []byte
	tag     string // the ETag, if any
	// If wait is not nil, each request writes to arrived and then waits for it.
	wait, arrived chan struct{}
}

// local is the host of test servers.
var local = []string{"127.0.0.1"}

func newServer(t *testing.T) *server {
	s := &server{content: bytes.Repeat([]byte("disk"), 1<<20), arrived: make(chan struct{}, 100)}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.requests.Add(1)
		if s.wait != nil {
			s.arrived <- struct{}{}
			<-s.wait
		}
		if strings.HasSuffix(r.URL.Path, "/none") {
			http.NotFound(w, r)
			return
		}
		if s.tag != "" {
			w.Header().Set("ETag", s.tag)
		}
		if s.tag != "" && r.Header.Get("If-None-Match") == s.tag {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		s.sent.Add(1)
		if !strings.HasSuffix(r.URL.Path, "/endless") {
			w.Header().Set("Content-Length", fmt.Sprint(len(s.content)))
		}
		_, _ = w.Write(s.content)
	}))
	t.Cleanup(s.Close)
	return s
}

func content(t *testing.T, f *os.File) []byte {
	t.Helper()
	data, err := io.ReadAll(f)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// Parallel and later requests for an image share one download.
func TestFetchOnce(t *testing.T) {
	c, s := newCache(t), newServer(t)
	s.wait = make(chan struct{})
	u := URL{PrivateHosts: local, Address: s.URL + "/disk",
		Checksum: fmt.Sprintf("sha256:%X", sha256.Sum256(s.content)), Policy: "IfNotPresent"}
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			f, err := c.Fetch(t.Context(), u)
			if err != nil {
				t.Error(err)
				return
			}
			defer f.Close()
			if !bytes.Equal(content(t, f), s.content) {
				t.Error("the image has other content")
			}
		})
	}
	close(s.wait)
	all.Wait()
	if n := s.requests.Load(); n != 1 {
		t.Errorf("%d requests", n)
	}
	want := fmt.Sprintf("sha256-%x", sha256.Sum256(s.content))
	if have := c.files(t, images); len(have) != 1 || have[0] != want || len(c.files(t, partial)) != 0 {
		t.Errorf("images %q, partial %q", have, c.files(t, partial))
	}
	// The same content from another URL is fetched, but stored only once.
	u.Address, u.Checksum = s.URL+"/other", fmt.Sprintf("sha512:%x", sha512.Sum512(s.content))
	if f, err := c.Fetch(t.Context(), u); err != nil || filepath.Base(f.Name()) != want || s.requests.Load() != 2 {
		t.Errorf("%v, %d requests", err, s.requests.Load())
	}
}

// A request that waits for the download of another one returns when its context ends.
func TestFetchGivesUp(t *testing.T) {
	c, s := newCache(t), newServer(t)
	s.wait = make(chan struct{})
	first := make(chan error, 1)
	u := URL{PrivateHosts: local, Address: s.URL + "/disk"}
	go func() {
		_, err := c.Fetch(t.Context(), u)
		first <- err
	}()
	<-s.arrived
	ctx, cancel := context.WithCancel(t.Context())
	second := make(chan error, 1)
	go func() {
		_, err := c.Fetch(ctx, u)
		second <- err
	}()
	cancel()
	if err := <-second; !errors.Is(err, context.Canceled) {
		t.Errorf("%v", err)
	}
	close(s.wait)
	if err := <-first; err != nil {
		t.Errorf("%v", err)
	}
	if s.requests.Load() != 1 {
		t.Errorf("%d requests", s.requests.Load())
	}
}

// Without a checksum, the pull policy decides whether the server is asked again. The server sends the image only if it
// has changed.
func TestFetchPolicy(t *testing.T) {
	c, s := newCache(t), newServer(t)
	s.tag = `"1"`
	get := func(policy string, wantRequests, wantSent int32) {
		t.Helper()
		f, err := c.Fetch(t.Context(), URL{PrivateHosts: local, Address: s.URL + "/disk", Policy: policy})
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if s.requests.Load() != wantRequests || s.sent.Load() != wantSent ||
			policy == PullAlways && !bytes.Equal(content(t, f), s.content) {
			t.Errorf("%s: %d requests, sent %d", policy, s.requests.Load(), s.sent.Load())
		}
	}
	never := URL{PrivateHosts: local, Address: s.URL + "/disk", Policy: PullNever}
	if _, err := c.Fetch(t.Context(), never); err == nil || !strings.Contains(err.Error(), "imagePullPolicy is Never") {
		t.Errorf("%v", err)
	}
	get("IfNotPresent", 1, 1)
	get("IfNotPresent", 1, 1)
	get(PullNever, 1, 1)
	get(PullAlways, 2, 1)
	s.tag, s.content = `"2"`, []byte("another")
	get("", 2, 1)
	get(PullAlways, 3, 2)
	get(PullAlways, 4, 2)
}

// An invalid image is an error, and leaves no files.
func TestFetchRefuses(t *testing.T) {
	c, s := newCache(t), newServer(t)
	for _, tc := range []struct{ path, sum, content, want string }{
		{"/disk", "sha256:" + strings.Repeat("0", 64), "disk", "correct annotation nomad-kubelet.io/image-checksum"},
		{"/disk", "sha1:" + strings.Repeat("0", 40), "disk", "the checksum is sha1:"},
		{"/disk", "sha256:abc", "disk", "64 hexadecimal digits"},
		{"/disk", "crc32:12345678", "disk", "must be md5, sha1, sha256 or sha512"},
		{"/none", "", "disk", "404 Not Found"},
		{"/disk", "", "no disk at all", "is not a disk image"},
	} {
		s.content = []byte(tc.content)
		u := URL{PrivateHosts: local, Address: s.URL + tc.path, Checksum: tc.sum}
		if f, err := c.Fetch(t.Context(), u); err == nil || !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%s %s: %v, %v", tc.path, tc.sum, f, err)
		}
	}
	s.Close()
	if _, err := c.Fetch(t.Context(), URL{PrivateHosts: local, Address: s.URL + "/disk"}); err == nil ||
		strings.Contains(err.Error(), s.URL) {
		t.Errorf("without a server: %v", err)
	}
	for _, dir := range []string{images, names, partial} {
		if have := c.files(t, dir); len(have) != 0 {
			t.Errorf("%s contains %q", dir, have)
		}
	}
}

// An incomplete download is an error, with and without a Content-Length.
func TestFetchCutShort(t *testing.T) {
	c := newCache(t)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/length") {
			w.Header().Set("Content-Length", "1000")
		}
		_, _ = w.Write(bytes.Repeat([]byte("x"), 512))
		_ = http.NewResponseController(w).Flush()
		panic(http.ErrAbortHandler)
	}))
	defer s.Close()
	for _, path := range []string{"/length", "/chunks"} {
		if f, err := c.Fetch(t.Context(), URL{PrivateHosts: local, Address: s.URL + path}); err == nil {
			t.Errorf("%s: %s", path, f.Name())
		}
	}
	if have := append(c.files(t, images), c.files(t, partial)...); len(have) != 0 {
		t.Errorf("kept %q", have)
	}
}

// setDisk simulates a file system of a size, with a number of bytes that other files use.
func (c *Cache) setDisk(t *testing.T, total, others int64) {
	t.Helper()
	c.usage = func(dir string) (usage, error) {
		used := others
		for _, name := range c.files(t, images) {
			info, err := os.Stat(filepath.Join(dir, images, name))
			if err == nil {
				used += info.Size()
			}
		}
		return usage{total: total, free: total - used}, nil
	}
}

// storeOld stores an image whose last request was that long ago, and returns its path.
func (c *Cache) storeOld(t *testing.T, what string, size int, age time.Duration) string {
	t.Helper()
	data := strings.NewReader(what + strings.Repeat(".", size-len(what)))
	name, err := c.newJob().store(t.Context(), data, int64(size), checksum{})
	if err != nil {
		t.Fatal(err)
	}
	path, at := filepath.Join(c.dir, images, name), time.Now().Add(-age)
	if err := os.Chtimes(path, at, at); err != nil {
		t.Fatal(err)
	}
	return path
}

func gone(path string) bool {
	_, err := os.Stat(path)
	return errors.Is(err, fs.ErrNotExist)
}

// Images are evicted if the disk would be too full: the least recently requested first, and no more than necessary.
// Images that are in use or were requested recently stay.
func TestEvict(t *testing.T) {
	c := newCache(t)
	held := c.storeOld(t, "held", 1000, 9*time.Hour)
	open := c.storeOld(t, "open", 1000, 8*time.Hour)
	third := c.storeOld(t, "third", 1000, 2*time.Hour)
	second := c.storeOld(t, "second", 1000, 3*time.Hour)
	first := c.storeOld(t, "first", 1000, 4*time.Hour)
	young := c.storeOld(t, "young", 1000, 10*time.Minute)
	hold, err := OpenLocked(held)
	if err != nil {
		t.Fatal(err)
	}
	defer hold.Close()
	qemu, err := os.Open(open)
	if err != nil {
		t.Fatal(err)
	}
	defer qemu.Close()
	if err := unix.FcntlFlock(qemu.Fd(), unix.F_OFD_SETLK,
		&unix.Flock_t{Type: unix.F_RDLCK, Start: 100, Len: 1}); err != nil {
		t.Fatal(err)
	}

	c.setDisk(t, 10000, 1000)
	if err := c.ensureSpace(t.Context(), 1000); err != nil || gone(first) {
		t.Errorf("eviction at 80 %%: %v", err)
	}
	if err := c.ensureSpace(t.Context(), 3000); err != nil || !gone(first) || !gone(second) || gone(third) {
		t.Errorf("at 100 %%: %v, gone are %t, %t, %t", err, gone(first), gone(second), gone(third))
	}
	// An image that exceeds the threshold is accepted if it fits.
	if err := c.ensureSpace(t.Context(), 6000); err != nil || !gone(third) {
		t.Errorf("%v, gone %t", err, gone(third))
	}
	err = c.ensureSpace(t.Context(), 6001)
	if err == nil || !strings.Contains(err.Error(), "no image to evict") || gone(held) || gone(open) || gone(young) {
		t.Errorf("%v, gone are %t, %t, %t", err, gone(held), gone(open), gone(young))
	}
	hold.Close()
	qemu.Close()
	if err := c.ensureSpace(t.Context(), 6001); err != nil || !gone(held) {
		t.Errorf("%v, gone %t", err, gone(held))
	}
}

// An image that does not fit is rejected before the download or, if its length is unknown, before the disk is full.
func TestFetchTooLarge(t *testing.T) {
	c, s := newCache(t), newServer(t)
	c.setDisk(t, 4<<20, 1<<20)
	for _, path := range []string{"/disk", "/endless"} {
		if _, err := c.Fetch(t.Context(), URL{PrivateHosts: local, Address: s.URL + path}); err == nil ||
			!strings.Contains(err.Error(), "the client has 3 MiB left") {
			t.Errorf("%s: %v", path, err)
		}
	}
	if have := append(c.files(t, images), c.files(t, partial)...); len(have) != 0 {
		t.Errorf("kept %q", have)
	}
}

// An evicted image is fetched again. Its record and the partial files of killed processes are deleted.
func TestAfterEviction(t *testing.T) {
	c, s := newCache(t), newServer(t)
	u := URL{PrivateHosts: local, Address: s.URL + "/disk"}
	f, err := c.Fetch(t.Context(), u)
	if err != nil {
		t.Fatal(err)
	}
	f.Close()
	past := time.Now().Add(-2 * time.Hour)
	left := filepath.Join(c.dir, partial, "1")
	if err := errors.Join(os.WriteFile(left, nil, 0o600), os.Chtimes(left, past, past),
		os.Chtimes(f.Name(), past, past)); err != nil {
		t.Fatal(err)
	}
	writes, err := os.Create(filepath.Join(c.dir, partial, "2"))
	if err == nil {
		err = errors.Join(filelock.Flock(writes, unix.LOCK_EX), os.Chtimes(writes.Name(), past, past))
	}
	if err != nil {
		t.Fatal(err)
	}
	defer writes.Close()
	c.setDisk(t, 10<<20, 9<<20)
	if err := c.ensureSpace(t.Context(), 0); err != nil || !gone(f.Name()) || !gone(left) || gone(writes.Name()) {
		t.Errorf("%v; gone: %t, %t, %t", err, gone(f.Name()), gone(left), gone(writes.Name()))
	}
	for _, id := range c.files(t, names) {
		if err := os.Chtimes(filepath.Join(c.dir, names, id), past, past); err != nil {
			t.Fatal(err)
		}
	}
	c.usage = statfs
	if err := c.ensureSpace(t.Context(), 0); err != nil || len(c.files(t, names)) != 0 {
		t.Errorf("%v; names %q", err, c.files(t, names))
	}
	f, err = c.Fetch(t.Context(), u)
	if err != nil || s.sent.Load() != 2 {
		t.Fatalf("%v, sent %d times", err, s.sent.Load())
	}
	f.Close()
}

// If an image is opened and evicted at the same time, either OpenLocked fails or the image stays.
func TestHoldRacesEviction(t *testing.T) {
	c := newCache(t)
	for i := range 50 {
		path := c.storeOld(t, fmt.Sprint(i), 10, 2*time.Hour)
		var all sync.WaitGroup
		all.Go(func() { c.evict(path, time.Hour) })
		f, err := OpenLocked(path)
		all.Wait()
		switch {
		case err == nil && gone(path):
			t.Fatal("an image with a lock was evicted")
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			t.Fatal(err)
		}
		f.Close()
	}
}

// The author of a pod cannot reach services in the client's networks.
func TestFetchPrivateAddress(t *testing.T) {
	c, s := newCache(t), newServer(t)
	if f, err := c.Fetch(t.Context(), URL{Address: s.URL + "/disk"}); err == nil ||
		!strings.Contains(err.Error(), "hostAccess.imageHosts") {
		t.Errorf("%v, %v", f, err)
	}
	for address, ok := range map[string]bool{
		"93.184.216.34:443": true, "[2606:2800:220:1::1]:443": true,
		"127.0.0.1:80": false, "10.0.0.1:80": false, "192.168.1.1:80": false, "169.254.169.254:80": false,
		"100.64.0.1:80": false, "0.0.0.0:80": false,
		"[::1]:80": false, "[fe80::1]:80": false, "[fd00::1]:80": false, "[::ffff:10.0.0.1]:80": false,
	} {
		if err := public("h", address); (err == nil) != ok {
			t.Errorf("%s: %v", address, err)
		}
	}
	if s.requests.Load() > 0 {
		t.Error("the server got a request")
	}
}
