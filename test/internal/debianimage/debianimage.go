// Package debianimage builds the images of real applications with examples/debian-image.sh.
package debianimage

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
)

// Image is an image with Debian's packages. Its user is 1001.
type Image struct {
	Name     string
	Packages []string
}

// Patroni is the image of examples/patroni. Debian's Patroni requires the library of one store, but needs none for
// Kubernetes. python3-pysyncobj is the smallest.
var Patroni = Image{"dev.local/patroni:1", []string{"postgresql", "patroni", "python3-pysyncobj"}}

// Archive returns the path of the image's archive in the cache of a repository. It builds the archive if it is missing.
func (i Image) Archive(tb testing.TB, repository string) string {
	tb.Helper()
	need.Root(tb)
	need.Programs(tb, "apt-get")
	script := filepath.Join(repository, "examples/debian-image.sh")
	text, err := os.ReadFile(script)
	if err != nil {
		tb.Fatal(err)
	}
	archive := fmt.Sprintf("%s/.dev/test-cache/debian-%.8x.tar", repository, sha256.Sum256(fmt.Append(text, i)))
	if _, err := os.Stat(archive); err == nil {
		return archive
	}
	if err := os.MkdirAll(filepath.Dir(archive), 0o755); err != nil {
		tb.Fatal(err)
	}
	build := exec.CommandContext(tb.Context(), script, append([]string{archive, i.Name}, i.Packages...)...)
	if out, err := build.CombinedOutput(); err != nil {
		tb.Fatalf("build %s: %v\n%s", i.Name, err, out)
	}
	return archive
}
