// Command release builds the multi-platform image of nomad-kubelet without Docker. release.sh runs it with one argument
// ARCH=DIRECTORY for each platform.
package main

import (
	"archive/tar"
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// publicCAs is copied from the machine that builds the image.
const publicCAs = "/etc/ssl/certs/ca-certificates.crt"

var (
	dir  = flag.String("layout", "", "directory for the OCI image layout")
	ref  = flag.String("name", "", "name of the image, with a tag")
	push = flag.Bool("push", false, "push the image, with the credentials of docker login")
)

func main() {
	flag.Parse()
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

func run() error {
	tag, err := name.NewTag(*ref)
	if err != nil {
		return err
	}
	var index v1.ImageIndex = empty.Index
	for _, arg := range flag.Args() {
		arch, programs, _ := strings.Cut(arg, "=")
		image, err := build(arch, programs)
		if err != nil {
			return err
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{
			Add: image, Descriptor: v1.Descriptor{Platform: &v1.Platform{OS: "linux", Architecture: arch}},
		})
	}
	out, err := layout.Write(*dir, empty.Index)
	if err != nil {
		return err
	}
	err = out.AppendIndex(index, layout.WithAnnotations(map[string]string{
		"org.opencontainers.image.ref.name": tag.TagStr(), "io.containerd.image.name": *ref,
	}))
	if err != nil || !*push {
		return err
	}
	return remote.WriteIndex(tag, index, remote.WithAuthFromKeychain(authn.DefaultKeychain))
}

// build returns an image that has only nomad-kubelet, netbridge and the public CAs.
func build(arch, programs string) (v1.Image, error) {
	var files bytes.Buffer
	w := tar.NewWriter(&files)
	err := errors.Join(add(w, publicCAs[1:], publicCAs, 0o644), add(w, "nomad-kubelet", programs+"/nomad-kubelet", 0o755),
		add(w, "netbridge", programs+"/netbridge", 0o755), w.Close())
	if err != nil {
		return nil, err
	}
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files.Bytes())), nil }
	layer, err := tarball.LayerFromOpener(open, tarball.WithMediaType(types.OCILayer), tarball.WithCompressedCaching)
	if err != nil {
		return nil, err
	}
	base := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.OCIManifestSchema1), types.OCIConfigJSON)
	base, err = mutate.ConfigFile(base, &v1.ConfigFile{
		OS: "linux", Architecture: arch, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Entrypoint: []string{"/nomad-kubelet"}, User: "65532:65532"},
	})
	if err != nil {
		return nil, err
	}
	return mutate.AppendLayers(base, layer)
}

func add(w *tar.Writer, to, from string, mode int64) error {
	data, err := os.ReadFile(from)
	if err == nil {
		err = w.WriteHeader(&tar.Header{Name: to, Mode: mode, Size: int64(len(data))})
	}
	if err == nil {
		_, err = w.Write(data)
	}
	return err
}
