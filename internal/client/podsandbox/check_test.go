package podsandbox

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/moby/moby/api/types/system"

	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podfiles"
)

func TestClientNeedsPauseContainers(t *testing.T) {
	c := Check{NomadFiles: func() []string { return nil }}
	wantProblem := func(err error, text string) {
		t.Helper()
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want a problem with %q", err, text)
		}
	}
	// With PrivateTmp, systemd gives Nomad and its tasks a mount namespace of their own.
	if os.Getenv("OWN_MOUNTS") != "" {
		wantProblem(c.checkNamespaces(system.Info{}, false), "mounts do not reach")
		return
	}
	wantProblem(c.checkNamespaces(system.Info{SecurityOptions: []string{"name=userns"}}, false), "userns-remap")
	dir := t.TempDir()
	write := func(name, text string) {
		if err := os.WriteFile(dir+"/"+name, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	write("nomad.hcl", `client { cni_path = "`+dir+`"`+"\n"+`cni_config_dir = "`+dir+`" }`)
	c.NomadFiles = func() []string { return []string{dir + "/nomad.hcl"} }
	wantProblem(c.checkNamespaces(system.Info{}, true), "cni_config_dir")
	write("netbridge.conflist", `{"cniVersion": "1.0.0", "name": "netbridge", "plugins": [{"type": "bridge"}]}`)
	wantProblem(c.checkNamespaces(system.Info{}, true), "cni_path")

	if os.Geteuid() != 0 || os.Getenv("TEST_EVERYTHING") == "" {
		return
	}
	write("dockerd", "#!/bin/sh\necho\nread end\n")
	docker := exec.Command(dir + "/dockerd")
	in, _ := docker.StdinPipe() // Start reports the errors
	out, _ := docker.StdoutPipe()
	if err := docker.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = in.Close(), docker.Wait() }()
	_, _ = out.Read(make([]byte, 1))
	child := exec.Command("unshare", "--mount", "--propagation=slave", os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "OWN_MOUNTS=1")
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("in a mount namespace of its own: %v: %s", err, out)
	}
}

func TestImageStoreNeedsIdmappedMounts(t *testing.T) {
	need.Machine(t)
	dir := t.TempDir()
	const runc = `#!/bin/sh
echo '{"linux": {"mountExtensions": {"idmap": {"enabled": true}}}}'`
	if err := errors.Join(os.WriteFile(dir+"/runc", []byte(runc), 0o700), os.MkdirAll(podfiles.Root, 0o700)); err != nil {
		t.Fatal(err)
	}
	check := func(store ...string) error {
		c := Check{Allocations: dir, StoreDirs: func(context.Context) ([]string, error) { return store, nil }}
		return c.checkUsers(t.Context(), system.Info{Driver: "overlayfs", DockerRootDir: dir}, dir+"/runc")
	}
	if err := check(dir); err != nil {
		t.Skip("this machine has no pods with user namespaces:", err)
	}
	if err := check(dir, "/proc"); err == nil || !strings.Contains(err.Error(), "file system of /proc") {
		t.Errorf("got %v for an image store without idmapped mounts", err)
	}
}
