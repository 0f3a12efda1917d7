package kubelet

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// registry starts a registry on the loopback device of both nodes. Each call of the result adds a busybox image with a
// layer that no node has. The download of a layer takes at least the delay.
func (c bench) registry(delay time.Duration) (newImage func() string) {
	store := registry.New(registry.Logger(log.New(io.Discard, "", 0)))
	var layers sync.Map
	address := testbed.ServeOnLoopback(c.TB, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if _, is := layers.Load(filepath.Base(r.URL.Path)); is && r.Method == http.MethodGet {
			time.Sleep(delay)
		}
		store.ServeHTTP(w, r)
	}), c.PID(devcluster.Containerd))

	path, err := devcluster.StaticBusybox()
	c.Must(err)
	program, err := os.ReadFile(path)
	c.Must(err)
	return func() string {
		var data bytes.Buffer
		w, id := tar.NewWriter(&data), strings.ToLower(rand.Text())
		c.Must(w.WriteHeader(&tar.Header{Name: id}))
		c.Must(w.WriteHeader(&tar.Header{Name: "bin/sh", Mode: 0o755, Size: int64(len(program))}))
		_, err := w.Write(program)
		c.Must(errors.Join(err, w.Close()))
		layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
			return io.NopCloser(bytes.NewReader(data.Bytes())), nil
		})
		c.Must(err)
		digest, err := layer.Digest()
		c.Must(err)
		layers.Store(digest.String(), nil)
		image, err := mutate.ConfigFile(empty.Image,
			&v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}})
		c.Must(err)
		image, err = mutate.AppendLayers(image, layer)
		c.Must(err)
		tag, err := name.NewTag(address + "/cold:" + id)
		c.Must(err)
		c.Must(remote.Write(tag, image))
		return tag.String()
	}
}
