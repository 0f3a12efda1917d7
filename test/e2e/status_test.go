package e2e

import (
	"archive/zip"
	"io/fs"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// A development cluster has no Helm release, but the first commands of docs/operate/troubleshooting.md work there, too.
func TestStatusOfDevCluster(t *testing.T) {
	t.Parallel()
	plugin := func(args ...string) string {
		cmd := exec.CommandContext(t.Context(), "kubectl", append([]string{"nomad"}, args...)...)
		cmd.Env = append(os.Environ(), "KUBECONFIG="+cluster.KubeconfigFile(), "PATH="+binDir()+":"+os.Getenv("PATH"))
		out, _ := cmd.CombinedOutput() // the objects of other tests can make a check fail
		return string(out)
	}
	ns := namespace(t, kube)
	p := pod("unplaced", "", mock)
	p.Annotations = map[string]string{translate.AnnotationConstraints: "[{attribute: '${meta.rack}', operator: '=', value: none}]"}
	await(t, kube, create(t, kube, ns, p), time.Minute, "not placed", unplaced)
	waits := regexp.MustCompile(`warn +pods that wait for Nomad .*Pod ` + ns + `/unplaced.*\n.*FailedPlacement: .*client`)
	out := plugin("status")
	if !waits.MatchString(out) || strings.Contains(out, "\n  ok ") {
		t.Errorf("want %s, and no check that is ok:\n%s", waits, out)
	}
	t.Log(out)
	out = plugin("status", "--all")
	for _, want := range []string{`ok +Node nomad +Ready`, `ok +driver docker`} {
		if !regexp.MustCompile(want).MatchString(out) || strings.Contains(out, "install the Helm chart, or") {
			t.Errorf("want %q, and no advice to install the chart:\n%s", want, out)
		}
	}

	file := t.TempDir() + "/support.zip"
	out = plugin("bundle", file)
	archive, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err, out)
	}
	defer archive.Close()
	for name, want := range map[string]string{"nomad-kubelet.log": "became leader", "nomad-kubelet.yaml": "virtualNodes"} {
		if data, err := fs.ReadFile(archive, name); !strings.Contains(string(data), want) {
			t.Errorf("%s lacks %q (error: %v)", name, want, err)
		}
	}
}
