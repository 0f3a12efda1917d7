package volumetar

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
)

func TestDeepVolumeWithFewDescriptors(t *testing.T) {
	from := disk(t)
	for _, depth := range []int{500, 499, 200, 33} {
		dir := filepath.Join(from, strings.Repeat("d/", depth))
		must(t, os.MkdirAll(dir, 0o750), os.WriteFile(dir+"/a", []byte("a"), 0o600), os.Link(dir+"/a", dir+"/z"))
	}
	var old unix.Rlimit
	open, err := os.ReadDir("/proc/self/fd")
	must(t, err, unix.Getrlimit(unix.RLIMIT_NOFILE, &old))
	must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: uint64(len(open)) + 50, Max: old.Max}))
	defer func() { must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &old)) }()
	// Unpack compares the copy with the original.
	if _, s, err := unpack(t, pack(t, from), Options{}); err != nil || s.Entries != 508 {
		t.Errorf("got %d entries and the error %v", s.Entries, err)
	}
}

func TestShareOfLinkMemory(t *testing.T) {
	dir := t.TempDir()
	must(t, os.WriteFile(dir+"/a", nil, 0o600), os.Link(dir+"/a", dir+"/b"))
	release, _ := linkMemory.TryAcquire("busy", 64)
	defer release()
	for namespace, want := range map[string]error{"busy": errLinks, "other": nil} {
		if _, err := Pack(tenant.With(t.Context(), namespace), io.Discard, dir, false); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", namespace, err, want)
		}
	}
}
