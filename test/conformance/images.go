package main

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// recipeLabel is the image label that stores a digest of the build inputs ([archive.recipe]).
const recipeLabel = "nomad-kubelet.io/recipe"

// image is an image of the suite.
type image struct {
	names   []string // as in Kubernetes' test/utils/image/manifest.go
	bare    bool     // if true, the image has no Debian base layer
	entries []entry
	config  v1.Config
}

const e2eImages = registryAddress + "/e2e-test-images/"

var searchPath = []string{"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}

// suiteImages returns the images that the specs of sig-node, sig-storage, sig-apps and sig-network use. They follow the
// Dockerfiles in Kubernetes' test/images.
func suiteImages(b *base, binDir, kubernetes string) ([]image, error) {
	bin := func(name string) string { return filepath.Join(binDir, name) }
	busybox, err := busyboxEntries(b, bin("shellenv"))
	if err != nil {
		return nil, err
	}
	porter := filepath.Join(kubernetes, "test", "images", "agnhost", "porter")
	return []image{
		{
			names: []string{e2eImages + "agnhost:2.66.1", e2eImages + "agnhost:2.55"},
			entries: []entry{
				{name: "agnhost", mode: 0o755, from: bin("agnhost")},
				{name: "agnhost-2", link: "agnhost"},
				{name: "uploads/", mode: 0o755},
				{name: "localhost.crt", mode: 0o644, from: filepath.Join(porter, "localhost.crt")},
				{name: "localhost.key", mode: 0o644, from: filepath.Join(porter, "localhost.key")},
				{name: "etc/passwd", mode: 0o644, text: b.passwd +
					"user-defined-in-image:x:1000:1000::/home/user-defined-in-image:/bin/sh\n"},
				{name: "etc/group", mode: 0o644, text: b.group +
					"user-defined-in-image:x:1000:\ngroup-defined-in-image:x:50000:user-defined-in-image\n"},
			},
			config: v1.Config{Env: searchPath, Entrypoint: []string{"/agnhost"}, Cmd: []string{"pause"},
				ExposedPorts: map[string]struct{}{"80/tcp": {}, "8080/tcp": {}, "8081/tcp": {}, "9376/tcp": {}, "5000/tcp": {}}},
		},
		{
			names:   []string{e2eImages + "busybox:1.37.0-2"},
			entries: busybox,
			config:  v1.Config{Env: searchPath, Cmd: []string{"sh"}},
		},
		{
			names:   []string{e2eImages + "nonroot:1.5"},
			entries: busybox,
			config:  v1.Config{Env: searchPath, Cmd: []string{"sh"}, User: "1234"},
		},
		{
			names:   []string{e2eImages + "nonewprivs:1.4"},
			entries: []entry{{name: "usr/local/bin/nnp", mode: 0o6755, from: bin("nonewprivs")}},
			config:  v1.Config{Env: searchPath, Cmd: []string{"nnp"}},
		},
		{names: []string{e2eImages + "ipc-utils:1.4"}, config: v1.Config{Env: searchPath, Cmd: []string{"sh"}}},
		{names: []string{e2eImages + "glibc-dns-testing:2.1.1"}, config: v1.Config{Env: searchPath, Cmd: []string{"sh"}}},
		{names: []string{e2eImages + "perl:5.26"}, config: v1.Config{Env: searchPath, Cmd: []string{"perl"}}},
		{
			names: []string{e2eImages + "nginx:1.27.0-2", e2eImages + "nginx:1.28.0-2"},
			entries: []entry{
				{name: "var/log/nginx/access.log", link: "/dev/stdout"},
				{name: "var/log/nginx/error.log", link: "/dev/stderr"},
			},
			config: v1.Config{Env: searchPath, Cmd: []string{"nginx", "-g", "daemon off;"}, StopSignal: "SIGTERM",
				ExposedPorts: map[string]struct{}{"80/tcp": {}}},
		},
		{
			names:   []string{"registry.k8s.io/pause:3.10.1", "registry.k8s.io/pause:3.10.2"},
			bare:    true,
			entries: []entry{{name: "pause", mode: 0o755, from: bin("pause")}},
			config:  v1.Config{Env: searchPath, User: "65535:65535", Entrypoint: []string{"/pause"}},
		},
	}, nil
}

// busyboxEntries returns the files that make the Debian base image look like busybox to the specs. The image gets
// busybox's shell, because specs expect that shell's messages. It keeps Debian's wget: busybox's wget does not work.
func busyboxEntries(b *base, shellenv string) ([]entry, error) {
	static, err := devcluster.StaticBusybox()
	if err != nil {
		return nil, err
	}
	applets, err := exec.Command(static, "--list").Output()
	if err != nil {
		return nil, fmt.Errorf("%s --list: %w", static, err)
	}
	entries := []entry{
		{name: "usr/bin/sh", mode: 0o755, from: shellenv},
		{name: "usr/bin/env", link: "sh"},
		{name: "usr/bin/busybox", mode: 0o755, from: static},
	}
	for _, name := range strings.Fields(string(applets)) {
		if !b.programs[name] && name != "busybox" {
			entries = append(entries, entry{name: "usr/bin/" + name, link: "busybox"})
		}
	}
	return entries, nil
}

// archive contains the images in the format of `docker save`.
type archive struct {
	file   string
	recipe string // a digest of everything that the images were made from
	probe  string // the name of one image, to check whether the images are loaded
}

// buildImages writes the archive to dir, or returns the existing one if it is up to date.
func buildImages(ctx context.Context, dir, binDir string, out io.Writer) (*archive, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	kubernetes, err := kubernetesSource(ctx, filepath.Join(binDir, "..", "tools", "kubernetes"))
	if err != nil {
		return nil, err
	}
	baseFile := filepath.Join(dir, fmt.Sprintf("base-%s.tar", digest(debianSuite, debianPackages, notInBase)))
	if err := makeBase(ctx, baseFile, out); err != nil {
		return nil, err
	}
	b, err := readBase(baseFile)
	if err != nil {
		return nil, err
	}
	images, err := suiteImages(b, binDir, kubernetes)
	if err != nil {
		return nil, err
	}
	recipe, err := recipeOf(images, baseFile)
	if err != nil {
		return nil, err
	}
	a := &archive{file: filepath.Join(dir, "images-"+recipe+".tar"), recipe: recipe, probe: images[0].names[0]}
	if _, err := os.Stat(a.file); err == nil {
		return a, nil
	}
	fmt.Fprintln(out, "Building the suite's images")
	old, _ := filepath.Glob(filepath.Join(dir, "images-*.tar"))
	for _, file := range old {
		os.Remove(file)
	}
	return a, writeArchive(a, images, baseFile)
}

func writeArchive(a *archive, images []image, baseFile string) error {
	base, err := layerFromFile(baseFile)
	if err != nil {
		return err
	}
	refs := map[name.Reference]v1.Image{}
	for _, i := range images {
		img, err := i.build(base, a.recipe)
		if err != nil {
			return fmt.Errorf("image %s: %w", i.names[0], err)
		}
		for _, n := range i.names {
			ref, err := name.NewTag(n)
			if err != nil {
				return err
			}
			refs[ref] = img
		}
	}
	if err := tarball.MultiRefWriteToFile(a.file+".part", refs); err != nil {
		return fmt.Errorf("write the suite's images: %w", err)
	}
	return os.Rename(a.file+".part", a.file)
}

func (i image) build(base v1.Layer, recipe string) (v1.Image, error) {
	var layers []v1.Layer
	if !i.bare {
		layers = append(layers, base)
	}
	if len(i.entries) > 0 {
		own, err := layerOf(i.entries)
		if err != nil {
			return nil, err
		}
		layers = append(layers, own)
	}
	img, err := mutate.AppendLayers(empty.Image, layers...)
	if err != nil {
		return nil, err
	}
	cfg, err := img.ConfigFile()
	if err != nil {
		return nil, err
	}
	cfg = cfg.DeepCopy()
	cfg.OS, cfg.Architecture = "linux", "amd64"
	cfg.Config = i.config
	cfg.Config.Labels = map[string]string{recipeLabel: recipe}
	return mutate.ConfigFile(img, cfg)
}

// recipeOf returns a digest of everything that the images are made from.
func recipeOf(images []image, baseFile string) (string, error) {
	parts := []any{filepath.Base(baseFile)}
	for _, i := range images {
		parts = append(parts, i.names, i.bare, i.config)
		for _, e := range i.entries {
			parts = append(parts, e.name, e.mode, e.text, e.link)
			if e.from == "" {
				continue
			}
			data, err := os.ReadFile(e.from)
			if err != nil {
				return "", fmt.Errorf("image %s: %w", i.names[0], err)
			}
			parts = append(parts, sha256.Sum256(data))
		}
	}
	return digest(parts...), nil
}

func digest(parts ...any) string {
	data, err := json.Marshal(parts)
	if err != nil {
		panic(err) // strings, numbers and slices of them only
	}
	return fmt.Sprintf("%x", sha256.Sum256(data))[:12]
}

// kubernetesSource returns the directory of the module k8s.io/kubernetes.
func kubernetesSource(ctx context.Context, module string) (string, error) {
	cmd := exec.CommandContext(ctx, "go", "list", "-mod=mod", "-m", "-f", "{{.Dir}}", "k8s.io/kubernetes")
	cmd.Dir = module
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("find the source of Kubernetes: go list in %s: %w", module, err)
	}
	return strings.TrimSpace(string(out)), nil
}
