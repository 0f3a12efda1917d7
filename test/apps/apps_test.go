// Package apps installs charts of real applications into labelled namespaces. The charts do not mention Nomad.
package apps

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/debianimage"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

const (
	root = "../.."
	bin  = root + "/bin"
	// patience limits each wait and each command.
	patience = 5 * time.Minute
)

// site is a namespace of a cluster, in one test.
type site struct {
	*testing.T
	cluster   *testbed.Cluster
	namespace string
}

// newSite starts a cluster with Services, and loads an image. The test creates the namespace.
func newSite(t *testing.T, namespace string, image debianimage.Image, o devcluster.Options) site {
	need.Machine(t)
	need.Programs(t, bin+"/helm", bin+"/nomad-kubelet")
	archive := image.Archive(t, root)
	o.Services = true
	s := site{t, testbed.Up(t, o), namespace}
	s.run("nomad-kubelet", "dev", "load", "--dir", filepath.Dir(s.cluster.KubeconfigFile()), archive)
	return s
}

func (s site) must(err error) {
	s.Helper()
	testbed.Must(s, err)
}

// try runs a program of bin, and returns its standard output. It also works during the test's cleanup.
func (s site) try(program string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if program == "kubectl" || program == "helm" {
		args = append([]string{"--namespace", s.namespace}, args...)
	}
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, filepath.Join(bin, program), args...)
	cmd.Env, cmd.Stderr = append(os.Environ(), "KUBECONFIG="+s.cluster.KubeconfigFile()), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", cmd, err, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (s site) run(program string, args ...string) string {
	s.Helper()
	out, err := s.try(program, args...)
	s.must(err)
	return out
}

// await repeats a check until it passes.
func (s site) await(what string, check func() error) {
	s.Helper()
	begin := time.Now()
	testbed.Eventually(s, patience, what, check)
	s.Logf("after %.0f s: %s", time.Since(begin).Seconds(), what)
}

// awaitOutput repeats kubectl until its output contains a text.
func (s site) awaitOutput(want string, args ...string) {
	s.Helper()
	s.await(fmt.Sprintf("kubectl %s prints %q", strings.Join(args, " "), want), func() error {
		out, err := s.try("kubectl", args...)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("got %q", out)
		}
		return err
	})
}

// readyPods waits until a label selector has exactly n pods that are ready and not terminating.
func (s site) readyPods(selector string, n int) (ready []corev1.Pod) {
	s.Helper()
	s.await(fmt.Sprintf("%d pods with %s are ready", n, selector), func() error {
		list, err := s.cluster.Kube.CoreV1().Pods(s.namespace).List(s.Context(), metav1.ListOptions{LabelSelector: selector})
		if err != nil {
			return err
		}
		ready = nil
		for _, pod := range list.Items {
			for _, c := range pod.Status.Conditions {
				if c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue && pod.DeletionTimestamp == nil {
					ready = append(ready, pod)
				}
			}
		}
		if len(ready) != n {
			return fmt.Errorf("got %d", len(ready))
		}
		return nil
	})
	return ready
}
