package vmimage

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskunpack"
)

// pass moves the clock of the cache forward.
func (c *Cache) pass(d time.Duration) {
	now := c.now().Add(d)
	c.now = func() time.Time { return now }
}

func mustFetch(t *testing.T, c *Cache, u URL) *os.File {
	t.Helper()
	f, err := c.Fetch(t.Context(), u)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f
}

func TestNewDiskGetsCurrentImage(t *testing.T) {
	c, s := newCache(t), newServer(t)
	s.tag, s.content = `"1"`, []byte("first")
	u := URL{PrivateHosts: local, Address: s.URL + "/latest", Policy: "IfNotPresent", Current: true}
	get := func(u URL, want string, requests, sent int32) *os.File {
		t.Helper()
		f := mustFetch(t, c, u)
		if got := string(content(t, f)); got != want || s.requests.Load() != requests || s.sent.Load() != sent {
			t.Fatalf("got %q after %d requests and %d downloads, want %q, %d and %d",
				got, s.requests.Load(), s.sent.Load(), want, requests, sent)
		}
		return f
	}
	base := get(u, "first", 1, 1).Name()
	c.pass(23 * time.Hour)
	get(u, "first", 1, 1)
	c.pass(2 * time.Hour)
	get(u, "first", 2, 1)
	s.tag, s.content = `"2"`, []byte("second")
	get(u, "first", 2, 1) // the server's answer counts for another day

	c.pass(25 * time.Hour)
	cd, never := u, u
	cd.Current, never.Policy = false, PullNever
	get(cd, "first", 2, 1)
	get(never, "first", 2, 1)
	get(u, "second", 3, 2)
	if data, err := os.ReadFile(base); string(data) != "first" {
		t.Errorf("the base of the earlier disks: got %q (error: %v)", data, err)
	}

	u.Checksum = fmt.Sprintf("sha256:%x", sha256.Sum256(s.content))
	get(u, "second", 4, 3)
	c.pass(1000 * time.Hour)
	get(u, "second", 4, 3)
}

// A record of an earlier release has no time. If the server fails, the VM gets the copy, and an event says so.
func TestOutdatedImageOutlastsItsServer(t *testing.T) {
	c, s := newCache(t), newServer(t)
	u := URL{PrivateHosts: local, Address: s.URL + "/latest", Current: true}
	want := s.content
	old := fmt.Appendf(nil, `{"image":%q}`, filepath.Base(mustFetch(t, c, u).Name()))
	if err := os.WriteFile(c.byAge(names)[0], old, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, fault := range []struct {
		begin func()
		want  string
	}{{func() { s.content = []byte("no disk") }, "is not a disk image"}, {s.Close, "connection refused"}} {
		fault.begin()
		c.pass(updatePause + time.Minute)
		var events string
		f := mustFetch(t, c.For(diskunpack.Request{Events: func(_, message string) { events += message }}), u)
		if !bytes.Equal(content(t, f), want) || !strings.Contains(events, "cached copy") ||
			!strings.Contains(events, fault.want) {
			t.Errorf("want the old image, and an event with %q; got the events %q", fault.want, events)
		}
	}
	u.Policy = PullAlways
	if _, err := c.Fetch(t.Context(), u); err == nil {
		t.Error("Always has used the copy")
	}
}

func TestTidy(t *testing.T) {
	c, s := newCache(t), newServer(t)
	path := map[string]string{}
	for _, version := range []string{"unused", "locked", "linked", "current"} {
		s.content = []byte(version)
		f := mustFetch(t, c, URL{PrivateHosts: local, Address: s.URL, Policy: PullAlways})
		if path[version] = f.Name(); version != "locked" {
			f.Close()
		}
	}
	for _, state := range []string{"killed", "writing"} {
		p, err := c.newPartial()
		if err != nil {
			t.Fatal(err)
		}
		defer p.Close()
		if path[state] = p.Name(); state == "killed" {
			p.Close()
		}
	}
	for _, step := range []struct {
		after time.Duration
		gone  []string
	}{{0, nil}, {2 * minPartialAge, []string{"killed"}}, {minImageAge, []string{"killed", "unused"}}} {
		c.pass(step.after)
		c.tidy(func() []string { return []string{path["linked"]} })
		for name, at := range path {
			if gone(at) != slices.Contains(step.gone, name) {
				t.Errorf("after %s more, the file %q is gone: %t", step.after, name, gone(at))
			}
		}
	}
}
