package vmimage

import (
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/imageapi"
)

// nomad-kubelet derives the key of an image from the pod.
func TestImagesByKey(t *testing.T) {
	c, s := newCache(t), newServer(t)
	image, err := c.Fetch(t.Context(), URL{Address: s.URL, PrivateHosts: local})
	if err != nil {
		t.Fatal(err)
	}
	key := imageapi.Source{Name: s.URL}.Key()
	c.now = func() time.Time { return time.Now().Add(time.Hour) }
	c.Remove(key, nil) // it is open
	image.Close()
	c.Remove(key, []string{image.Name()})
	if got := c.Images(); len(got) != 1 || got[0].Keys[0] != key || got[0].Bytes != int64(len(s.content)) {
		t.Errorf("got %v, want %s", got, key)
	}
	if c.Remove(key, nil); len(c.Images())+len(c.files(t, images)) > 0 {
		t.Error("the unused image stays")
	}
}
