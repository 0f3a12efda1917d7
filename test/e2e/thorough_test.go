package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
)

// thoroughRun is a running "nomad-kubelet test --thorough".
type thoroughRun struct {
	*exec.Cmd
	stdout, stderr bytes.Buffer
	namespace      string
}

// startThorough starts the command for the first virtual node, and waits until it has created the pod of a probe. The
// image identifies this pod, so each test needs its own.
func startThorough(t *testing.T, image string) *thoroughRun {
	t.Helper()
	r := &thoroughRun{Cmd: exec.CommandContext(t.Context(), filepath.Join(binDir(), "nomad-kubelet"), "test",
		"--thorough", "--node=nomad", "--image="+image, "--kubeconfig="+cluster.KubeconfigFile(), "-o=json")}
	r.Stdout, r.Stderr = &r.stdout, &r.stderr
	if err := r.Start(); err != nil {
		t.Fatal(err)
	}
	eventually(t, 90*time.Second, "a probe has created its pod", func() error {
		pods, err := kube.CoreV1().Pods("").List(t.Context(),
			metav1.ListOptions{FieldSelector: "metadata.name=crash-loop"})
		if err != nil {
			return err
		}
		i := slices.IndexFunc(pods.Items, func(p corev1.Pod) bool { return p.Spec.Containers[0].Image == image })
		if i < 0 {
			return errors.New("no pod crash-loop")
		}
		r.namespace = pods.Items[i].Namespace
		return nil
	})
	return r
}

// finish waits for the command, checks its exit code and that its namespace disappears, and returns the node's checks.
func (r *thoroughRun) finish(t *testing.T, code int) map[string]report.Check {
	t.Helper()
	_ = r.Wait() // the exit code is checked below
	var printed report.Report
	if err := json.Unmarshal(r.stdout.Bytes(), &printed); err != nil {
		t.Fatalf("%v\n%s%s", err, &r.stdout, &r.stderr)
	}
	var text strings.Builder
	_ = printed.WriteText(&text) // writes to memory
	t.Log("\n" + text.String() + r.stderr.String())
	if got := r.ProcessState.ExitCode(); got != code {
		t.Errorf("got exit code %d, want %d", got, code)
	}
	// On a busy machine, such a pod would keep the namespace for half of its grace period.
	pods, err := kube.CoreV1().Pods(r.namespace).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range pods.Items {
		if grace := *p.Spec.TerminationGracePeriodSeconds; grace > 60 {
			t.Errorf("the command has left the pod %s, with a grace period of %d s", p.Name, grace)
		}
	}
	eventually(t, 90*time.Second, "the namespace is deleted", func() error {
		ns, err := kube.CoreV1().Namespaces().Get(t.Context(), r.namespace, metav1.GetOptions{})
		if !apierrors.IsNotFound(err) {
			return fmt.Errorf("it still exists: %+v (error: %v)", ns.Status, err)
		}
		return nil
	})
	checks := map[string]report.Check{}
	for _, c := range printed.Checks {
		if c.Where == "test of node nomad" {
			checks[c.What] = c
		}
	}
	return checks
}

// The command has time limits of its own, and its many pods keep both cores busy. So no other pod starts meanwhile.
//
//test:lane e2e-quiet
func TestThorough(t *testing.T) {
	checks := startThorough(t, image).finish(t, 0)
	for _, name := range []string{"init order", "crash loop", "missing program", "runtime error", "failed pull",
		"corrected image", "stop signal", "delete while waiting", "debug container", "logs of two runs", "exec streams",
		"termination message", "long grace period", "hidden directories"} {
		if c := checks[name]; c.Result != report.OK {
			t.Errorf("%s: got %+v, want ok", name, c)
		}
	}
}

// The containers of this image get no SIGTERM. Only the probe for that fails.
//
//test:lane e2e-quiet
func TestThoroughNamesFailure(t *testing.T) {
	checks := startThorough(t, buildImage(t, "nke2e/thorough:killed", "root\nSTOPSIGNAL SIGKILL")).finish(t, 1)
	if c := checks["stop signal"]; c.Result != report.Fail || !strings.Contains(c.Found, "want exit code 42") ||
		!strings.Contains(c.Found, "container main: exit code 137") || !strings.Contains(c.Breaks, "shut down") {
		t.Errorf("got %+v, want a failure with both exit codes and the effect", c)
	}
	for name, c := range checks {
		if name != "stop signal" && c.Result != report.OK {
			t.Errorf("%s: got %+v, want ok", name, c)
		}
	}
}

// After Ctrl-C, the command cleans up, and blames no probe.
//
//test:lane e2e-long
func TestThoroughInterrupted(t *testing.T) {
	t.Parallel()
	r := startThorough(t, buildImage(t, "nke2e/thorough:interrupted", "root"))
	if err := r.Process.Signal(os.Interrupt); err != nil {
		t.Fatal(err)
	}
	checks := r.finish(t, 1)
	if got, want := r.stderr.String(), "nomad-kubelet: the test was interrupted\n"; got != want {
		t.Errorf("got %q on stderr, want %q", got, want)
	}
	if c := checks["crash loop"]; c.Result != report.Unknown || c.Found != "interrupted" {
		t.Errorf("got %+v, want an interrupted probe", c)
	}
	for _, c := range checks {
		if c.Result == report.Fail {
			t.Errorf("got %+v, want no failure", c)
		}
	}
}

//test:lane e2e-heavy
func TestThoroughUnknownNode(t *testing.T) {
	t.Parallel()
	out, err := runNomadKubelet(t, "test", "--thorough", "--node=typo", "--kubeconfig="+cluster.KubeconfigFile())
	if err == nil || !strings.Contains(out, `there is no virtual node "typo"`) {
		t.Errorf("got error %v and output:\n%s", err, out)
	}
}
