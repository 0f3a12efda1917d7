package podsandbox

import (
	"os"
	"sync"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/podns"
)

func TestRanges(t *testing.T) {
	r, pods := idRanges(t.TempDir()+"/users"), make([]string, 20)
	first := make([]int, len(pods))
	var all sync.WaitGroup
	for i := range pods {
		pods[i] = t.TempDir()
		all.Go(func() {
			var err error
			if first[i], err = r.claim(pods[i]); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	for i, pod := range pods {
		if again, err := r.claim(pod); err != nil || again != first[i] || again%podns.IDs != 0 {
			t.Errorf("got the range %d and then %d (%v)", first[i], again, err)
		}
	}

	// With all other ranges taken, only those of ended pods are left.
	for i := range ranges {
		_ = os.Symlink(pods[0], r.link(firstID+i*podns.IDs)) // fails for the ranges of the pods
	}
	if id, err := r.claim(t.TempDir()); err == nil {
		t.Fatalf("got the range %d, which another pod has", id)
	}
	for i, end := range map[int]func(string) error{1: r.release, 2: os.Remove} {
		if err := end(pods[i]); err != nil {
			t.Fatal(err)
		}
		if id, err := r.claim(t.TempDir()); err != nil || id != first[i] {
			t.Errorf("got the range %d (%v), want the free one %d", id, err, first[i])
		}
	}
}
