package prepull

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
)

// renew repeats a wish for some time, as nomad-kubelet does.
func (c *client) renew(d time.Duration, namespace string, names ...string) {
	for range d / (10 * time.Second) {
		c.wish(namespace, names...)
		time.Sleep(10 * time.Second)
	}
}

func TestImageStaysForTheWishOfAnotherNamespace(t *testing.T) {
	withClient(t, func(c *client) {
		c.wish("a", "first", "shared") // the lease ends during the second pull
		c.after(40*time.Second, "first present")
		c.renew(30*time.Second, "b", "shared")
		c.after(0, "first present, shared present")
		c.renew(2*time.Minute, "b", "shared")
		c.after(0, "first present, shared present")
	})
}

func TestDeletedImageIsPulledAgain(t *testing.T) {
	withClient(t, func(c *client) {
		c.wish("a", "app")
		c.after(time.Minute, "app present")
		c.set(keyOf("app"), "") // as under disk pressure
		c.after(6*time.Minute, "")
		c.renew(2*time.Minute, "a", "app")
		c.after(0, "app present")
	})
}

func TestNamespacesTakeTurns(t *testing.T) {
	withClient(t, func(c *client) {
		for range 7 {
			for i := range imageapi.NamespaceImages {
				c.wish("a", fmt.Sprint("a", i))
				c.wish("b", fmt.Sprint("b", i))
			}
			c.renew(10*time.Second, "c", "c")
		}
		if synctest.Wait(); c.states["c"] == "" {
			c.Errorf("namespace c has had no turn in %d pulls", c.pulls)
		}
	})
}

func TestRestartKeepsAFreshImage(t *testing.T) {
	withClient(t, func(c *client) {
		c.wish("a", "app")
		c.after(25*time.Second, "app present")
		c.stop()
		c.start()
		c.after(2*time.Minute, "app present")
	})
}

// slowRemoval is a Store whose deletions take two seconds.
type slowRemoval struct {
	*client
	begun chan struct{}
}

func (s slowRemoval) Remove(ctx context.Context, key imageapi.Key) error {
	close(s.begun)
	time.Sleep(2 * time.Second)
	return s.client.Remove(ctx, key)
}

func TestPodDoesNotGetAnImageThatIsBeingDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{T: t, states: map[string]string{}}
		store := slowRemoval{c, make(chan struct{})}
		c.Queue = New(store, filepath.Join(t.TempDir(), "ledger"), hclog.NewNullLogger())
		go c.Queue.Run(t.Context())
		c.wish("a", "app")
		<-store.begun
		defer c.Need(keyOf("app"))()
		if has, _ := c.Has(t.Context(), imageapi.Source{Name: string(keyOf("app"))}); has {
			c.after(5*time.Second, "app present")
		}
	})
}
