package install

import (
	"archive/tar"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/registry"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/nftlab"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// images is the registry of all tests.
var images = sync.OnceValue(func() *httptest.Server {
	return httptest.NewServer(registry.New(registry.Logger(log.New(io.Discard, "", 0))))
})

func registryAddress() string { return images().Listener.Addr().String() }

// dists has the directory of each version that a test has built. The tests share them, and do not run in parallel.
var dists = map[string]string{}

func TestMain(m *testing.M) {
	m.Run()
	for _, dist := range dists {
		_ = os.RemoveAll(dist) // it is temporary
	}
}

// firstVersion is the release of the current source that the tests install. Only it has a package.
const firstVersion = "v0.1.0"

// newRelease unpacks a release of the source code in a directory. The default is this repository.
func newRelease(t *testing.T, source string) *site {
	need.Machine(t)
	root, version := testbed.Root, firstVersion
	if source != "" {
		version = "v0.0.1"
	}
	s := &site{root: root, dir: t.TempDir(), node: "nomad"}
	t.Setenv("PATH", s.dir+":"+root+"/"+*binDir+":"+root+"/bin:"+os.Getenv("PATH"))
	s.release(t, cmp.Or(source, root), version)
	return s
}

// release unpacks a release, and puts its package, if any, beside the programs.
func (s *site) release(t *testing.T, source, version string) {
	if dists[version] == "" {
		begin := time.Now()
		dists[version] = s.build(t, source, version)
		t.Logf("built %s in %.0f s", version, time.Since(begin).Seconds())
	}
	s.sh(t, fmt.Sprintf(`tar --strip-components=1 -xf %s/*.tar.gz
		rm -f *.deb; find %[1]s -name '*.deb' -exec cp {} . ';'`, dists[version]))
	s.sh(t, "grep -q k8s.io/client-go sbom/nomad-kubelet.cdx.json")
}

// build builds a release for this machine's architecture, and returns its directory. Without flags of its own, the
// build uses the same cache as all other tests.
func (s *site) build(t *testing.T, source, version string) string {
	dist, command := t.TempDir(), s.commands(t, "Build a release")[0]
	command = strings.NewReplacer("registry.example.com", registryAddress(), "v0.1.0", version).Replace(command)
	packages := ""
	if version == firstVersion {
		packages = "deb"
	}
	s.sh(t, fmt.Sprintf("%s -C %s ARCHS=%s CLI_PLATFORMS= PACKAGES=%s RELEASE_FLAGS= DIST=%s",
		command, source, runtime.GOARCH, packages, dist))
	s.sh(t, "cd "+dist+"; sha256sum --check SHA256SUMS")
	// The archive must have the image that was pushed.
	pushed, err := remote.Head(tag(t, registryAddress()+"/nomad-kubelet:"+version))
	must(t, err)
	s.sh(t, "tar -xOf "+dist+"/*_image.tar index.json | grep -q "+pushed.Digest.String())
	return s.sh(t, `kept=$(mktemp -d); mv `+dist+`/* "$kept"; echo "$kept"`)
}

func tag(t *testing.T, image string) name.Tag {
	parsed, err := name.NewTag(image)
	must(t, err)
	return parsed
}

// push writes an image to the registry, and returns its name.
func push(t *testing.T, repository string, image v1.Image) string {
	to := tag(t, registryAddress()+"/"+repository+":test")
	must(t, remote.Write(to, image))
	return to.String()
}

// kubeProxyImage returns a replacement for the official image of kube-proxy. Like that, it has nft 1.0.6, both kinds of
// iptables behind a wrapper, and a shell with few programs.
func (s *site) kubeProxyImage(t *testing.T) v1.Image {
	files := withLibraries(t, "", map[string]string{
		"usr/local/bin/kube-proxy": s.root + "/" + *binDir + "/kube-proxy",
		"usr/sbin/iptables":        s.root + "/test/install/testdata/iptables-wrapper.sh",
		"usr/sbin/iptables-nft":    "iptables-nft", "usr/sbin/iptables-legacy": "iptables-legacy",
		"bin/sh": "sh", "bin/ln": "ln",
	})
	root := nftlab.Debian12.Root(t)
	maps.Copy(files, withLibraries(t, root, map[string]string{"usr/sbin/nft": root + "/usr/sbin/nft"}))
	extensions, _ := filepath.Glob("/usr/lib/*/xtables/*.so")
	// Without /etc/protocols, nft prints the protocol TCP as 6, and kube-proxy does not recognize its own rules.
	for _, path := range append(extensions, "/etc/protocols") {
		files[path[1:]] = path
	}
	return imageOfFiles(t, files)
}

// testDaemonSetInProxyImage shows that the agent of a regular node gets past addNodeFirewall, although the program
// iptables fails in its container.
func (s *site) testDaemonSetInProxyImage(t *testing.T) {
	const inAgent = "kubectl -n nomad-kubelet exec daemonset/netbridge-agent -c agent -- "
	s.expect(t, inAgent+"nft --version; ! "+inAgent+"iptables --version 2>&1", `(?s)v1\.0\.6 .*Read-only file system`)
	s.expect(t, "ip netns exec "+s.slot.NodeNetns+" iptables -w -S FORWARD | grep -c 'comment netbridge'", "^2$")
}

// addNodeFirewall gives the regular node a FORWARD chain that drops some packets.
func (s *site) addNodeFirewall(t *testing.T) {
	s.sh(t, "ip netns exec "+s.slot.NodeNetns+" iptables -w -A FORWARD -s 192.0.2.99 -j DROP")
}

// imageOf returns an image with programs of this machine. The keys are their paths in the image.
func imageOf(t *testing.T, programs map[string]string) v1.Image {
	return imageOfFiles(t, withLibraries(t, "", programs))
}

func imageOfFiles(t *testing.T, files map[string]string) v1.Image {
	image, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
	})
	must(t, err)
	layer := static.NewLayer(archiveOf(t, files), types.DockerUncompressedLayer)
	image, err = mutate.AppendLayers(image, layer)
	must(t, err)
	return image
}

var libraryLine = regexp.MustCompile(`(/\S+) \(0x`)

// withLibraries returns the files of programs and their shared libraries, by their paths in an image. It prefers the
// libraries below the directory root.
func withLibraries(t *testing.T, root string, programs map[string]string) map[string]string {
	t.Helper()
	files := map[string]string{}
	libraries, _ := filepath.Glob(root + "/usr/lib/*-linux-gnu")
	for name, program := range programs {
		path, err := exec.LookPath(program)
		if err != nil {
			t.Fatal(err)
		}
		files[name] = path
		// ldd fails for a static program. It omits the loader of a program without libraries, so add that of a shell.
		ldd := exec.Command("ldd", path, "/bin/sh")
		if root != "" {
			ldd.Env = append(os.Environ(), "LD_LIBRARY_PATH="+strings.Join(libraries, ":"))
		}
		out, _ := ldd.Output()
		for _, m := range libraryLine.FindAllSubmatch(out, -1) {
			files[strings.TrimPrefix(string(m[1]), root)[1:]] = string(m[1])
		}
	}
	return files
}

// archiveOf returns a tar archive with files of this machine.
func archiveOf(t *testing.T, files map[string]string) []byte {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for name, path := range files {
		data, err := os.ReadFile(path)
		if err == nil {
			err = w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(data))})
		}
		if err == nil {
			_, err = w.Write(data)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return buf.Bytes()
}
