package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
)

// The command test passes only with a disk that boots.
//
//test:lane e2e-long
func TestVirtualMachineOfCommandTest(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ image, timeout, want string }{
		{devcluster.VMImagePath, "5m", `ok +pod vm is ready`},
		{diskImage(t, "blank", map[string][]byte{"disk/a": make([]byte, 1<<20)}), "40s",
			`(?is)fail +pod vm is ready.*Running.*its guest has not answered`},
	} {
		cmd := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad-kubelet"), "test", "--image="+image,
			"--node="+devcluster.VirtualNode, "--vm-image="+c.image, "--timeout="+c.timeout)
		cmd.Env = append(os.Environ(), "KUBECONFIG="+cluster.KubeconfigFile(), "PATH="+binDir()+":"+os.Getenv("PATH"))
		if out, err := cmd.CombinedOutput(); !regexp.MustCompile(c.want).Match(out) {
			t.Errorf("%s: got %v, want %s in:\n%s", c.image, err, c.want, out)
		}
	}
}
