package imagevolume

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/diskreserve"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/tenant"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

func tarOf(files map[string][]byte) []byte {
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for name, data := range files {
		_ = w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(data))}) // a buffer takes all
		_, _ = w.Write(data)
	}
	_ = w.Close()
	return out.Bytes()
}

// zstdOf returns a frame with a window of 1<<exponent bytes (RFC 8878). It has one file with so many blocks of zeros.
func zstdOf(exponent byte, blocks int) []byte {
	const raw, repeated, last, blockBytes = 0, 2, 1, 128 << 10
	block := func(kind, size int) []byte { return []byte{byte(size<<3 | kind), byte(size >> 5), byte(size >> 13)} }
	var head bytes.Buffer
	_ = tar.NewWriter(&head).WriteHeader(&tar.Header{Name: "zeros", Mode: 0o644, Size: int64(blocks) * blockBytes})
	return slices.Concat([]byte{0x28, 0xb5, 0x2f, 0xfd, 0, (exponent - 10) << 3}, block(raw, head.Len()), head.Bytes(),
		bytes.Repeat(append(block(repeated, blockBytes), 0), blocks), block(repeated|last, 1024), []byte{0})
}

// storeOf returns a store on a disk of 64 MiB, in which each image has the same layer. Each pod has a directory.
func storeOf(t *testing.T, layer []byte, pods ...string) *Store {
	need.Root(t)
	dir := t.TempDir()
	err := unix.Mount("disk", dir, "tmpfs", 0, "size=64m")
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	t.Chdir(dir)
	for _, pod := range pods {
		err = errors.Join(err, os.Mkdir(pod, 0o700))
	}
	if err != nil {
		t.Fatal(err)
	}
	saved := tarOf(map[string][]byte{"l": layer, "manifest.json": []byte(`[{"Layers": ["l"]}]`)})
	return &Store{
		Dir: filepath.Join(dir, "copies"), Links: "*/*.image",
		Save: func(context.Context, string) (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(saved)), nil },
	}
}

func TestReserve(t *testing.T) {
	s := storeOf(t, zstdOf(20, 8*40), "a")
	s.Reserve.Set(agentapi.Amount{Bytes: 32 << 20})
	err := s.Link(t.Context(), "id", "a/v.image")
	if left, _ := os.ReadDir(s.Dir); !errors.Is(err, diskreserve.ErrReached) || len(left) > 0 {
		t.Errorf("40 MiB with room for 32: got %v, and the files %v", err, left)
	}
	s.Reserve.Set(agentapi.Amount{Bytes: 16 << 20})
	if err := s.Link(t.Context(), "id", "a/v.image"); err != nil {
		t.Errorf("40 MiB with room for 48: %v", err)
	}
}

// The reserve ends an image that is still arriving.
func TestReserveInterrupts(t *testing.T) {
	s := storeOf(t, nil, "a")
	s.Save = func(ctx context.Context, _ string) (io.ReadCloser, error) {
		r, w := io.Pipe()
		context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })
		go func() { _, _ = w.Write(tarOf(map[string][]byte{"l": make([]byte, 8<<20)})[:7<<20]) }()
		return r, nil
	}
	s.Reserve.Set(agentapi.Amount{Bytes: 56 << 20})
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := s.Link(ctx, "id", "a/v.image"); !errors.Is(err, diskreserve.ErrReached) {
		t.Errorf("got %v", err)
	}
}

// A namespace that waits for a slot holds up no other, not even for the same image. A copy that exists needs none.
func TestShareOfChildren(t *testing.T) {
	s := storeOf(t, zstdOf(20, 8), "a", "b")
	release, _ := children.TryAcquire("busy", namespaceChildren)
	defer release()
	busy, cancel := context.WithCancel(tenant.With(t.Context(), "busy"))
	defer cancel()
	waited := make(chan error)
	go func() { waited <- s.Link(busy, "id", "a/v.image") }()
	time.Sleep(100 * time.Millisecond)
	if exists("a/v.image") {
		t.Error("a namespace has unpacked above its share")
	}
	err := errors.Join(s.Link(tenant.With(t.Context(), "other"), "id", "b/v.image"), s.Link(busy, "id", "a/w.image"))
	cancel()
	if <-waited; err != nil {
		t.Fatal(err)
	}
	if parts, err := s.Usage(t.Context(), "a/*.image"); err != nil || len(parts) != 1 || parts[0].Bytes != 1<<19 {
		t.Errorf("one of two pods has %+v of 1 MiB (%v)", parts, err)
	}
}
