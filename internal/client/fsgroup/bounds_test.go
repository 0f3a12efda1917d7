package fsgroup

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
)

func TestDeepVolumeWithFewDescriptors(t *testing.T) {
	deep := strings.Repeat("d/", 500)
	volume(t, "mkdir -p "+deep+"; touch "+deep+"f")
	var old unix.Rlimit
	open, err := os.ReadDir("/proc/self/fd")
	err = errors.Join(err, unix.Getrlimit(unix.RLIMIT_NOFILE, &old))
	err = errors.Join(err, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: uint64(len(open)) + 50, Max: old.Max}))
	if err == nil {
		_, err = Apply(t.Context(), "v", Change{GID: 7})
	}
	if err := errors.Join(err, unix.Setrlimit(unix.RLIMIT_NOFILE, &old)); err != nil {
		t.Fatal(err)
	}
	sh(t, "! find v ! -group 7 | grep .")
}

func TestShareOfWalks(t *testing.T) {
	volume(t, "touch f")
	release, _ := walks.TryAcquire("busy", namespaceWalks)
	defer release()
	ctx, cancel := context.WithTimeout(tenant.With(t.Context(), "busy"), 50*time.Millisecond)
	defer cancel()
	if _, err := Apply(ctx, "v", Change{GID: 7}); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("a walk above the share: %v", err)
	}
	if _, err := Apply(tenant.With(t.Context(), "other"), "v", Change{GID: 8}); err != nil {
		t.Errorf("a walk of another namespace: %v", err)
	}
}
