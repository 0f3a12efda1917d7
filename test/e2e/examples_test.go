package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// kubectl runs kubectl as the administrator of the shared cluster, and returns its output.
func kubectl(t *testing.T, args ...string) string {
	t.Helper()
	return testbed.MustKubectl(t, cluster, "", args...)
}

// tryKubectl runs kubectl with an input, and returns its output and error.
func tryKubectl(t *testing.T, in string, args ...string) (string, error) {
	return testbed.Kubectl(t.Context(), cluster, in, args...)
}

// The examples work without changes.
//
//test:lane e2e-heavy
func TestExamples(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	kubectl(t, "-n", ns, "apply", "-f", "../../examples/hello", "-f", "../../examples/vm")
	kubectl(t, "-n", ns, "rollout", "status", "deployment/hello", "--timeout=90s")
	kubectl(t, "-n", ns, "wait", "--for=condition=complete", "job/hello-once", "--timeout=90s")
	kubectl(t, "-n", ns, "wait", "--for=jsonpath={.status.phase}=Running", "pod/hello-vm", "--timeout=90s")
	eventually(t, 20*time.Second, "the three pods of the Deployment have logged their greeting", func() error {
		out := kubectl(t, "-n", ns, "logs", "--selector=app=hello", "--tail=2")
		if strings.Count(out, "Hello from Nomad") != 3 {
			return fmt.Errorf("got %q", out)
		}
		return nil
	})
	if out := kubectl(t, "-n", ns, "exec", "deploy/hello", "--", "sh", "-c", "echo $((6*7))"); out != "42\n" {
		t.Errorf("exec: got %q, want 42", out)
	}
	kubectl(t, "-n", ns, "delete", "--wait", "--timeout=60s", "-f", "../../examples/hello", "-f", "../../examples/vm")
}

// The VMs of a Deployment are reachable through their Service, and get changes of their ConfigMap.
//
//test:lane e2e-long
func TestExampleVMService(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	kubectl(t, "-n", ns, "apply", "-f", "../../examples/vm-service")
	kubectl(t, "-n", ns, "rollout", "status", "deployment/vms", "--timeout=180s")
	page := func() string {
		out, err := tryKubectl(t, "", "get", "--raw", "/api/v1/namespaces/"+ns+"/services/vms:http/proxy/")
		if err != nil {
			return err.Error() + out
		}
		return out
	}
	if out := page(); !strings.Contains(out, "a Deployment of virtual machines") {
		t.Errorf("got page %q", out)
	}
	if out := kubectl(t, "-n", ns, "logs", "deployment/vms"); !strings.Contains(out, "the page is on port 80") {
		t.Errorf("got log %q", out[max(0, len(out)-300):])
	}
	kubectl(t, "-n", ns, "patch", "configmap", "vms", "--patch", `{"data":{"index.html":"changed"}}`)
	eventually(t, 60*time.Second, "every VM has the changed page", func() error {
		for range 6 {
			if out := page(); out != "changed" {
				return fmt.Errorf("got page %q", out)
			}
		}
		return nil
	})
	kubectl(t, "-n", ns, "delete", "--wait", "--timeout=90s", "-f", "../../examples/vm-service")
}

// A VM with a persistent disk counts its starts on this disk.
//
//test:lane e2e-long
func TestExampleVMPersistent(t *testing.T) {
	t.Parallel()
	ns := namespace(t, kube)
	kubectl(t, "-n", ns, "apply", "-f", "../../examples/vm-persistent")
	for n := 1; n <= 2; n++ {
		kubectl(t, "-n", ns, "rollout", "status", "statefulset/vm-persistent", "--timeout=180s")
		want := fmt.Sprintf("start number %d with this disk", n)
		eventually(t, 60*time.Second, fmt.Sprintf("the log has %q", want), func() error {
			if out, _ := tryKubectl(t, "", "-n", ns, "logs", "vm-persistent-0"); !strings.Contains(out, want) {
				return fmt.Errorf("got log %q", out[max(0, len(out)-500):])
			}
			return nil
		})
		deleteVM(t, &podsOf(t, ns, "vm-persistent")[0])
	}
	kubectl(t, "-n", ns, "delete", "--wait", "--timeout=90s", "-f", "../../examples/vm-persistent")
	kubectl(t, "-n", ns, "delete", "pvc", "data-vm-persistent-0", "--wait", "--timeout=90s")
}

// In the shared cluster, which has the settings of deploy/nomad, no check of the doctor fails. With a node pool that
// does not exist, one fails.
func TestDoctor(t *testing.T) {
	t.Parallel()
	out, err := runNomadKubelet(t, "doctor", "--config", cluster.ConfigFile())
	if err != nil || !strings.Contains(out, " 0 fail") {
		t.Errorf("got error %v, want no failed checks\n%s", err, out)
	}
	// A machine with cgroup v2 may have too few inotify instances, and one without systemd too few process IDs.
	if !regexp.MustCompile(`ok +operating system|warn +(inotify|process IDs)`).MatchString(out) {
		t.Errorf("the agent has not checked the client:\n%s", out)
	}
	config, err := os.ReadFile(cluster.ConfigFile())
	if err != nil {
		t.Fatal(err)
	}
	wrong := filepath.Join(t.TempDir(), "config.yaml")
	text := strings.Replace(string(config), "name: nomad\n", "name: nomad\n  nodePool: nowhere\n", 1)
	if err := os.WriteFile(wrong, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := runNomadKubelet(t, "doctor", "--config", wrong); err == nil || !strings.Contains(out, "nowhere") {
		t.Errorf("unknown node pool: got error %v, want a failed check\n%s", err, out)
	}
}

// Nomad accepts the jobs in deploy/nomad without warnings.
func TestDeployedJobs(t *testing.T) {
	t.Parallel()
	jobs, err := filepath.Glob("../../deploy/nomad/*.nomad.hcl")
	if err != nil || len(jobs) == 0 {
		t.Fatalf("found no jobs (error: %v)", err)
	}
	for _, job := range jobs {
		cmd := exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad"), "job", "validate", job)
		cmd.Env = append(nomadEnv(t), "NOMAD_VAR_image=kube-proxy")
		out, err := cmd.CombinedOutput()
		if err != nil || strings.Contains(string(out), "Warning") {
			t.Errorf("%s: %v\n%s", job, err, out)
		}
	}
}
