package volumestore

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

var label = volumeapi.Label{Cluster: "c", Namespace: "shop", Claim: "data", UID: "uid"}

func (s Store) only(t *testing.T) volumeapi.Stored {
	t.Helper()
	l, err := s.List()
	if err != nil || len(l.Volumes) != 1 || l.Refusal != "" {
		t.Fatalf("the listing is %v (error: %v), want one volume", l, err)
	}
	return l.Volumes[0]
}

func TestList(t *testing.T) {
	s := newStore(t, t.TempDir())
	d := s.fill(t, 16*mib)
	st, err := s.Stage(t.Context(), "unfinished", 0)
	must(t, err)
	defer st.Discard()
	must(t, errors.Join(s.SetLabel("v", label), s.SetLabel("missing", label)))
	s.reboot(t, d)
	if v := s.only(t); v.Volume != "v" || v.Size != 16*mib || v.Label != label || v.Modified.IsZero() {
		t.Errorf("got %+v", v)
	}
	if device, _ := d.mounted(); device != "" {
		t.Error("the listing has mounted the volume")
	}
	must(t, os.Truncate(s.labelFile("v"), 20)) // a power cut
	if v := s.only(t); v.Label != (volumeapi.Label{}) {
		t.Errorf("a damaged label gives %+v", v.Label)
	}
}

// The kernel reports each look into a volume.
func TestListWalksNoFiles(t *testing.T) {
	const count = 1000
	s := Store(filepath.Join(t.TempDir(), "store"))
	watch, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	must(t, err)
	defer unix.Close(watch)
	for i := range count {
		name := fmt.Sprint("pvc-", i)
		must(t, errors.Join(os.MkdirAll(s.path(name+"/dir"), 0o700), s.SetLabel(name, label)))
		_, err := unix.InotifyAddWatch(watch, s.path(name), unix.IN_OPEN|unix.IN_ACCESS)
		must(t, err)
	}
	begin := time.Now()
	l, err := s.List()
	t.Logf("listed in %s", time.Since(begin))
	if err != nil || len(l.Volumes) != count || l.Volumes[count-1].Label != label {
		t.Fatalf("got %d volumes (error: %v)", len(l.Volumes), err)
	}
	events := make([]byte, 4096)
	_, err = unix.Read(watch, events)
	wantError(t, err, unix.EAGAIN)
	_, _ = os.ReadDir(s.path("pvc-7"))
	_, err = unix.Read(watch, events) // the watch works
	must(t, err)
}
