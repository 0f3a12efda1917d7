package burst

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// loadImage creates an image on both sides. files maps paths in the image to files of this machine.
func (s *scene) loadImage(image, entrypoint string, files map[string]string) {
	s.Helper()
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	for to, from := range files {
		data, err := os.ReadFile(from)
		s.must(err)
		s.must(w.WriteHeader(&tar.Header{Name: strings.TrimPrefix(to, "/"), Mode: 0o755, Size: int64(len(data))}))
		_, err = w.Write(data)
		s.must(err)
	}
	s.must(w.Close())
	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{User: "65532", Entrypoint: []string{entrypoint}},
	})
	s.must(err)
	img, err = mutate.AppendLayers(img, static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer))
	s.must(err)
	tag, err := name.NewTag(image)
	s.must(err)
	archive := filepath.Join(s.TempDir(), "image.tar")
	s.must(tarball.WriteToFile(archive, tag, img))
	s.must(cluster.LoadImages(s.Context(), archive))
}
