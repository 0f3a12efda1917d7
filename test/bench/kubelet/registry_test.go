package kubelet

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/client/netdial"
)

// registry starts a registry on the loopback device of both nodes. Each call of the result adds a busybox image with a
// layer that no node has.
func (c bench) registry() (newImage func() string) {
	web := httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
	c.TB.Cleanup(web.Close)
	address := web.Listener.Addr().String()
	node, err := netdial.Open(fmt.Sprintf("/proc/%d/ns/net", c.PID(devcluster.Containerd)))
	c.Must(err)
	defer node.Close()
	var l net.Listener
	c.Must(node.Do(func() (err error) { l, err = net.Listen("tcp", address); return err }))
	c.TB.Cleanup(func() { l.Close() })
	go (&http.Server{Handler: web.Config.Handler}).Serve(l)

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
