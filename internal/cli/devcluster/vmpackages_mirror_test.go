package devcluster

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// useMirror makes the downloads of the VM's packages log in to a server with this handler.
func useMirror(t *testing.T, handler http.HandlerFunc) {
	need.Programs(t, "apt-get")
	need.File(t, debianKeyring)
	mirror := httptest.NewServer(handler)
	t.Cleanup(mirror.Close)
	t.Setenv("DEBIAN_MIRROR", strings.Replace(mirror.URL, "//", "//user:s3cret@", 1))
	t.Setenv("no_proxy", "127.0.0.1")
}

func TestErrorLacksPasswordOfMirror(t *testing.T) {
	useMirror(t, http.NotFound)
	got := fmt.Sprint(BuildVMImage(t.Context(), t.TempDir()))
	if strings.Contains(got, "s3cret") || !strings.Contains(got, "from http://127.0.0.1:") {
		t.Errorf("got %s, want the mirror without its login", got)
	}
}

func TestInterruptedDownloadEnds(t *testing.T) {
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var continued atomic.Bool
	useMirror(t, func(w http.ResponseWriter, r *http.Request) {
		interrupt()
		if !continued.Load() {
			select {
			case <-r.Context().Done():
			case <-time.After(25 * time.Second): // before apt's own timeout
				continued.Store(true)
			}
		}
		http.NotFound(w, r)
	})
	cache, temp := t.TempDir(), t.TempDir()
	t.Setenv("TMPDIR", temp)
	if err := BuildVMImage(ctx, cache); err == nil || exists(VMCache(cache)) {
		t.Errorf("got the error %v, want one, and no VM in the cache", err)
	}
	if continued.Load() {
		t.Error("apt has continued after the interruption")
	}
	if left, _ := os.ReadDir(temp); len(left) > 0 {
		t.Errorf("the download has left %v", left)
	}
}
