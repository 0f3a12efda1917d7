package prepull

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
)

// client has a Queue on a simulated clock. A pull takes 20 seconds, or forever if the name begins with "slow".
type client struct {
	*testing.T
	*Queue
	file string
	stop context.CancelFunc

	mu     sync.Mutex
	states map[string]string
	pulls  int
}

const prefix, suffix = "r.example/", ":1"

func keyOf(name string) imageapi.Key { return imageapi.Key(prefix + name + suffix) }

func nameOf(key imageapi.Key) string { return string(key[len(prefix) : len(key)-len(suffix)]) }

func (c *client) set(key imageapi.Key, state string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.states[nameOf(key)] = state; state == "" {
		delete(c.states, nameOf(key))
	} else if state == "pulling" {
		c.pulls++
	}
}

func (c *client) Has(_ context.Context, s imageapi.Source) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.states[nameOf(s.Key())] == "present", nil
}

func (c *client) Get(ctx context.Context, s imageapi.Source) error {
	c.set(s.Key(), "pulling")
	var done <-chan time.Time
	if !strings.Contains(s.Name, "slow") {
		done = time.After(20 * time.Second)
	}
	if !strings.Contains(s.Name, "private") {
		select {
		case <-done:
			c.set(s.Key(), "present")
			return nil
		case <-ctx.Done():
		}
	}
	c.set(s.Key(), "")
	return errors.New("failed")
}

func (c *client) Remove(_ context.Context, key imageapi.Key) error { c.set(key, ""); return nil }

func (c *client) start() {
	var ctx context.Context
	ctx, c.stop = context.WithCancel(c.Context())
	c.Queue = New(c, c.file, hclog.NewNullLogger())
	go c.Queue.Run(ctx)
}

func (c *client) wish(namespace string, names ...string) {
	w := imageapi.Wish{Namespace: namespace}
	for _, name := range names {
		w.Images = append(w.Images, imageapi.Source{Name: string(keyOf(name))})
	}
	c.Wish(w)
}

func (c *client) after(d time.Duration, want string) {
	c.Helper()
	time.Sleep(d)
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	var got []string
	for _, name := range slices.Sorted(maps.Keys(c.states)) {
		got = append(got, name+" "+c.states[name])
	}
	if got := strings.Join(got, ", "); got != want {
		c.Fatalf("got %q, want %q", got, want)
	}
}

func withClient(t *testing.T, test func(*client)) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{T: t, file: filepath.Join(t.TempDir(), "ledger"), states: map[string]string{}}
		c.start()
		test(c)
		c.stop()
		synctest.Wait()
	})
}

func TestOnlyUnusedImagesAreCollected(t *testing.T) {
	for _, restart := range []bool{false, true} {
		withClient(t, func(c *client) {
			c.set(keyOf("old"), "present")
			c.wish("a", "old", "unused")
			c.wish("b", "used")
			c.after(time.Minute, "old present, unused present, used present")
			c.Need(keyOf("used"))()
			c.after(9*time.Minute, "old present, unused present, used present")
			if restart {
				c.stop()
				c.start()
				time.Sleep(9 * time.Minute) // the time begins again
			}
			c.after(2*time.Minute, "old present, used present")
		})
	}
}

func TestPlacedPodsComeFirst(t *testing.T) {
	withClient(t, func(c *client) {
		c.wish("a", "slow-a")
		c.wish("b", "slow-b")
		c.after(0, "slow-a pulling, slow-b pulling")
		done := c.Need(keyOf("slow-b"))
		c.after(time.Second, "slow-a pulling, slow-b pulling")
		c.after(2*time.Second, "slow-b pulling")
		c.after(time.Hour, "slow-b pulling") // the pod shares this download
		c.wish("a", "slow-a")
		c.after(time.Second, "slow-b pulling")
		done()
		c.after(time.Second, "slow-a pulling")
		c.after(imageapi.Lease, "")
	})
}

func TestBoundsOfPulls(t *testing.T) {
	withClient(t, func(c *client) {
		c.wish("a", "slow-1", "slow-2")
		c.wish("b", "b")
		c.wish("c", "c")
		c.after(time.Second, "b pulling, slow-1 pulling")
		c.after(20*time.Second, "b present, c pulling, slow-1 pulling")
	})
}

func TestBoundsOfImages(t *testing.T) {
	for namespaces, want := range map[int]int{1: 8, 6: 32} {
		withClient(t, func(c *client) {
			for range 60 {
				for i := range namespaces * 10 {
					c.wish(fmt.Sprint(i%namespaces), fmt.Sprint("i", i))
				}
				time.Sleep(10 * time.Second)
			}
			if synctest.Wait(); len(c.states) != want {
				c.Errorf("%d namespaces have %d images, want %d", namespaces, len(c.states), want)
			}
		})
	}
}

func TestFailedPullWaits(t *testing.T) {
	withClient(t, func(c *client) {
		for range 10 {
			c.wish("a", "private")
			c.after(10*time.Second, "")
		}
		if c.pulls != 2 {
			c.Errorf("got %d pulls in 100 seconds", c.pulls)
		}
	})
}

func TestFloorOfTheDisk(t *testing.T) {
	for bytes, want := range map[int64]string{1: "a pulling", 1 << 60: ""} {
		withClient(t, func(c *client) {
			c.Wish(imageapi.Wish{
				Images: []imageapi.Source{{Name: string(keyOf("a"))}}, Floors: []imageapi.Floor{{Path: c.TempDir(), Bytes: bytes}},
			})
			c.after(time.Second, want)
		})
	}
}
