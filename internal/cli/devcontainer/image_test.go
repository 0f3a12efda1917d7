//go:build linux

package devcontainer

import (
	"debug/elf"
	"io"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	deploydev "github.com/nomad-kubelet/nomad-kubelet/deploy/dev"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devspec"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/programs"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/elftest"
)

func TestDockerfileAgreesWithCode(t *testing.T) {
	for _, want := range []string{
		" nomad==" + programs.Nomad + " ", "ARG KUBERNETES=" + programs.Kubernetes + "\n",
		"ARG COREDNS=" + programs.CoreDNS + "\n", "WORKDIR " + devspec.ImageFiles + "\n",
		"WORKDIR " + strings.TrimSuffix(devspec.StateDir, "/.dev") + "\n",
		"KUBECONFIG=" + devspec.StateDir + "/" + devspec.Kubeconfig + "\n",
	} {
		if !strings.Contains(deploydev.Dockerfile, want) {
			t.Errorf("the Dockerfile lacks %q", want)
		}
	}
}

func TestTagFollowsContent(t *testing.T) {
	name := func(content string, buildArgs ...string) string {
		path := filepath.Join(t.TempDir(), "program")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		name, err := imageName(map[string]string{"own/program": path}, buildArgs)
		if err != nil {
			t.Fatal(err)
		}
		return name
	}
	if first := name("a"); first != name("a") || first == name("b") || first == name("a", "DEBIAN=other") {
		t.Error("want the same name for the same content, and another one for another program or base")
	}
}

func TestProgramsOfTheImage(t *testing.T) {
	own, other := engine{Architecture: "x86_64"}, engine{Architecture: "aarch64"}
	if runtime.GOARCH == "arm64" {
		own, other = other, own
	}
	image := Image{BinDir: t.TempDir()}
	for _, name := range []string{"etcd", "nomad", "helm", shipped.Main, shipped.Agent, shipped.Runtime} {
		if err := os.Symlink("/proc/self/exe", filepath.Join(image.BinDir, name)); err != nil {
			t.Fatal(err)
		}
	}
	var out strings.Builder
	files, err := image.programs(t.Context(), own, &out)
	if !strings.Contains(out.String(), shipped.Guest+" is missing") {
		t.Errorf("got the output %q, want a note on the guest program", &out)
	}
	want := "other/etcd other/nomad own/nomad-kubelet own/nomad-kubelet-agent own/nomad-kubelet-runtime"
	if got := strings.Join(slices.Sorted(maps.Keys(files)), " "); err != nil || got != want {
		t.Errorf("got %q and error %v, want %q", got, err, want)
	}
	if _, err := image.programs(t.Context(), other, io.Discard); err == nil {
		t.Error("got no error for programs of another processor")
	}
	image.sandbox = true
	if _, err := image.programs(t.Context(), own, io.Discard); err == nil || !strings.Contains(err.Error(), "runsc") {
		t.Errorf("got error %v, want one about runsc", err)
	}
}

// VMs have the same processor on every engine.
func TestGuestProgramOfTheImage(t *testing.T) {
	image := Image{BinDir: t.TempDir()}
	for _, name := range append(shipped.All(), etcd) {
		elftest.Write(t, filepath.Join(image.BinDir, name), elf.EM_AARCH64)
	}
	for machine, want := range map[elf.Machine]bool{elf.EM_AARCH64: false, elf.EM_X86_64: true} {
		elftest.Write(t, filepath.Join(image.BinDir, shipped.Guest), machine)
		files, err := image.programs(t.Context(), engine{Architecture: "aarch64"}, io.Discard)
		if _, got := files["own/"+shipped.Guest]; got != want || err != nil {
			t.Errorf("with a guest program for %s: got the files %v and error %v", machine, files, err)
		}
	}
}
