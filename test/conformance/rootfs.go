package main

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

const debianSuite = "bookworm"

// debianPackages are installed in the base image. They provide the tools of the upstream images: nginx, and the
// equivalents of the Alpine packages in agnhost's Dockerfile.
var debianPackages = []string{"curl", "wget", "iproute2", "netcat-openbsd", "bind9-dnsutils", "nginx-light"}

// notInBase are patterns of files to leave out of the base image. The container engine provides them, or no spec reads
// them.
var notInBase = []string{
	"./dev/*", "./proc/*", "./sys/*", "./run/*", "./tmp/*", "./var/cache/apt/*", "./var/lib/apt/lists/*",
	"./usr/share/doc/*", "./usr/share/man/*", "./usr/share/locale/*", "./etc/resolv.conf", "./etc/hostname",
}

// makeBase writes a minimal Debian as a tar archive to file, unless the file exists. It takes one or two minutes.
func makeBase(ctx context.Context, file string, out io.Writer) error {
	if _, err := os.Stat(file); err == nil {
		return nil
	}
	debootstrap := devcluster.Program("debootstrap", "debootstrap")
	if err := devcluster.Require(ctx, []devcluster.Prerequisite{debootstrap}, true, out); err != nil {
		return err
	}
	fmt.Fprintf(out, "Building the base of the suite's images, Debian %s (one or two minutes)\n", debianSuite)
	root, err := os.MkdirTemp("", "nkconformance")
	if err != nil {
		return err
	}
	defer os.RemoveAll(root)
	include := "--include=" + strings.Join(debianPackages, ",")
	if err := run(ctx, "debootstrap", "--variant=minbase", include, debianSuite, root); err != nil {
		return fmt.Errorf("build the base image: %w", err)
	}
	args := []string{"--create", "--numeric-owner", "--directory=" + root, "--file=" + file + ".part"}
	for _, pattern := range notInBase {
		args = append(args, "--exclude="+pattern)
	}
	if err := run(ctx, "tar", append(args, ".")...); err != nil {
		return fmt.Errorf("pack the base image: %w", err)
	}
	return os.Rename(file+".part", file)
}

// run runs a program. The error contains the end of the program's output.
func run(ctx context.Context, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, strings.TrimSpace(string(out[max(0, len(out)-2000):])))
	}
	return nil
}

// base describes the base image, for the layers above it.
type base struct {
	passwd, group string          // the content of these files in /etc
	programs      map[string]bool // by name
}

func readBase(file string) (*base, error) {
	f, err := os.Open(file)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b := &base{programs: map[string]bool{}}
	files := map[string]*string{"etc/passwd": &b.passwd, "etc/group": &b.group}
	for r := tar.NewReader(f); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", filepath.Base(file), err)
		}
		name := path.Clean(h.Name)
		if dir := path.Base(path.Dir(name)); dir == "bin" || dir == "sbin" {
			b.programs[path.Base(name)] = true
		}
		if to := files[name]; to != nil {
			text, err := io.ReadAll(r)
			if err != nil {
				return nil, err
			}
			*to = string(text)
		}
	}
	if b.passwd == "" || b.group == "" {
		return nil, fmt.Errorf("%s: etc/passwd or etc/group is missing", filepath.Base(file))
	}
	return b, nil
}
