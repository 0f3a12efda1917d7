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

// A VM has used the first URL. Only a waiting pod has named the second one, which has the same content.
func TestRemoveSparesTheImageOfAnotherSource(t *testing.T) {
	c, s := newCache(t), newServer(t)
	used, wished := s.URL, s.URL+"?other"
	for _, address := range []string{used, wished} {
		image, err := c.Fetch(t.Context(), URL{Address: address, PrivateHosts: local})
		if err != nil {
			t.Fatal(err)
		}
		image.Close()
	}
	c.now = func() time.Time { return time.Now().Add(11 * time.Minute) }
	c.Remove(imageapi.Source{Name: wished}.Key(), nil)
	image, err := c.Fetch(t.Context(), URL{Address: used, Policy: PullNever, PrivateHosts: local})
	if err != nil {
		t.Fatal(err)
	}
	image.Close()
}
