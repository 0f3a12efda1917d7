package devcluster

import (
	"archive/tar"
	"bytes"
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/moby/moby/client"
)

// The images for the examples and for Nomad's bridge network.
const (
	busyboxImage = "busybox:1.36"
	pauseImage   = "registry.k8s.io/pause:3.10.1" // infra_image in deploy/nomad/client.hcl
)

// pullTimeout limits the time to pull busyboxImage or pauseImage. Without it, a pull hangs in networks that silently
// drop packets to the registry. Both images are small.
const pullTimeout = 20 * time.Second

// prepareImages pulls busyboxImage and pauseImage, unless Docker has them. If a pull fails, it builds a replacement
// image from this machine's statically linked busybox. It returns the images that it has added.
func (c *Cluster) prepareImages(ctx context.Context, e engine) (added []string, err error) {
	images := []string{busyboxImage, pauseImage}
	results := make([]string, len(images))
	errs := make([]error, len(images))
	err = c.step("images", func() (string, error) {
		var wg sync.WaitGroup
		for i, name := range images {
			wg.Go(func() { results[i], errs[i] = prepareImage(ctx, e, name) })
		}
		wg.Wait()
		var notes []string
		for i, name := range images {
			if errs[i] != nil {
				return "", fmt.Errorf("image %s: %w", name, errs[i])
			}
			if results[i] != "present" {
				added = append(added, name)
				notes = append(notes, fmt.Sprintf("    %s: %s", name, results[i]))
			}
		}
		if len(notes) == 0 {
			return "present", nil
		}
		c.printf("%s", strings.Join(notes, "\n"))
		return "", nil
	})
	return added, err
}

func prepareImage(ctx context.Context, e engine, name string) (string, error) {
	if _, exists := e.imageLabels(ctx, name); exists {
		return "present", nil
	}
	if inImage() { // a start of the container needs no network
		return "created with Debian's busybox", importBusybox(ctx, e, name)
	}
	pullCtx, cancel := context.WithTimeout(ctx, pullTimeout)
	defer cancel()
	pullErr := e.use(func(docker *client.Client) error {
		return finish(docker.ImagePull(pullCtx, name, client.ImagePullOptions{}))
	})
	if _, exists := e.imageLabels(ctx, name); pullErr == nil && exists {
		return "pulled", nil
	}
	if err := importBusybox(ctx, e, name); err != nil {
		return "", fmt.Errorf("pull failed (%v), and cannot create a replacement: %w", pullErr, err)
	}
	return "registry unreachable, created a replacement with this machine's busybox", nil
}

// importBusybox creates a replacement for busyboxImage or pauseImage.
func importBusybox(ctx context.Context, e engine, name string) error {
	rootfs, err := busyboxRootfs(name == pauseImage)
	if err != nil {
		return err
	}
	const env = "ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
	change := `CMD ["sh"]`
	if name == pauseImage {
		change = `ENTRYPOINT ["/pause"]`
	}
	return e.importImage(ctx, name, rootfs, change, env)
}

var errUserDocker = errors.New("the agent of --nomad-address uses your own Docker: " +
	"pods can use its images, and docker load adds more")

// LoadImageStream is [Cluster.LoadImages] for an archive that can be read only once.
func (c *Cluster) LoadImageStream(ctx context.Context, archive io.Reader) error {
	if c.opts.NomadAddress != "" {
		return errUserDocker
	}
	file, err := os.CreateTemp(filepath.Join(c.opts.Dir, "run"), "images-*.tar")
	if err != nil {
		return err
	}
	defer os.Remove(file.Name())
	_, err = io.Copy(file, archive)
	if err := errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("read the archive: %w", err)
	}
	return c.LoadImages(ctx, file.Name())
}

// LoadImages loads an archive from `docker save` into the Docker of each Nomad client. If the cluster has a regular
// Kubernetes node, that node gets the images, too.
func (c *Cluster) LoadImages(ctx context.Context, archive string) error {
	if c.opts.NomadAddress != "" {
		return errUserDocker
	}
	if c.opts.OnPremNode {
		if err := c.ctr(ctx, "images", "import", archive); err != nil {
			return err
		}
	}
	f, err := os.Open(archive)
	if err != nil {
		return err
	}
	defer f.Close()
	for _, e := range c.engines() {
		err := e.use(func(docker *client.Client) error {
			whole := io.NewSectionReader(f, 0, math.MaxInt64)
			return finish(docker.ImageLoad(ctx, whole, client.ImageLoadWithQuiet(true)))
		})
		if err != nil {
			return fmt.Errorf("load images from %s: %w", archive, err)
		}
	}
	return nil
}

// ImportImage creates an image in the cluster's Docker engine. `files` is a tar archive of the root file system.
func (c *Cluster) ImportImage(ctx context.Context, name string, files io.Reader) error {
	return c.engine().importImage(ctx, name, files)
}

// RemoveImage removes an image from the cluster's Docker engine.
func (c *Cluster) RemoveImage(ctx context.Context, name string) error {
	return c.engine().removeImage(ctx, name, true)
}

// ImageLabel returns a label of an image in the cluster's Docker engine, or "" if the image does not exist.
func (c *Cluster) ImageLabel(ctx context.Context, image, label string) string {
	labels, _ := c.engine().imageLabels(ctx, image)
	return labels[label]
}

// pauseScript is the entry point of the pause image that prepareImages builds if the pull fails. The script keeps a
// pod's network namespace alive. In a pod with a shared process namespace, it is also process 1 and must reap orphaned
// processes. The shell's "wait" command reaps them.
const pauseScript = `#!/bin/sh
trap 'exit 0' TERM INT
while :; do sleep 86400 & wait $!; done
`

// StaticBusybox returns the path of a statically linked busybox.
func StaticBusybox() (string, error) {
	for _, path := range []string{"/bin/busybox", lookPath("busybox")} {
		if path != "" && isStatic(path) {
			return path, nil
		}
	}
	return "", fmt.Errorf("no static busybox: install the package busybox-static")
}

func isStatic(path string) bool {
	f, err := elf.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP {
			return false
		}
	}
	return true
}

// busybox returns a statically linked busybox program, and the names of its commands.
func busybox(path string) (program []byte, applets []string, err error) {
	list, err := exec.Command(path, "--list").Output()
	if err != nil {
		return nil, nil, fmt.Errorf("%s --list: %w", path, err)
	}
	program, err = os.ReadFile(path)
	return program, slices.DeleteFunc(strings.Fields(string(list)), func(s string) bool { return s == "busybox" }), err
}

// busyboxRootfs returns a tar archive of a root file system that contains busybox.
func busyboxRootfs(pause bool) (io.Reader, error) {
	path, err := StaticBusybox()
	if err != nil {
		return nil, err
	}
	program, applets, err := busybox(path)
	if err != nil {
		return nil, err
	}
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	var werr error
	add := func(h tar.Header, data string) {
		h.Size = int64(len(data))
		if err := w.WriteHeader(&h); err != nil && werr == nil {
			werr = err
		}
		if _, err := io.WriteString(w, data); err != nil && werr == nil {
			werr = err
		}
	}
	for _, dir := range []string{"bin", "dev", "etc", "home", "proc", "root", "sys", "usr", "var", "var/www"} {
		add(tar.Header{Name: dir + "/", Typeflag: tar.TypeDir, Mode: 0o755}, "")
	}
	add(tar.Header{Name: "tmp/", Typeflag: tar.TypeDir, Mode: 0o1777}, "")
	add(tar.Header{Name: "usr/bin", Typeflag: tar.TypeSymlink, Linkname: "../bin"}, "")
	add(tar.Header{Name: "etc/passwd", Mode: 0o644},
		"root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/home:/bin/false\n")
	add(tar.Header{Name: "etc/group", Mode: 0o644}, "root:x:0:\nnogroup:x:65534:\n")
	add(tar.Header{Name: "bin/busybox", Mode: 0o755}, string(program))
	for _, name := range applets {
		add(tar.Header{Name: "bin/" + name, Typeflag: tar.TypeLink, Linkname: "bin/busybox", Mode: 0o755}, "")
	}
	if pause {
		add(tar.Header{Name: "pause", Mode: 0o755}, pauseScript)
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return &buf, werr
}
