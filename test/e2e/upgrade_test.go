package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
)

// This test replaces the programs on the Nomad client as docs/install/upgrade.md describes, while a pod runs. The pod
// does not restart, and its log is complete. The test is not parallel, because it breaks the streams of other tests.
//
//test:lane e2e-quiet
func TestClientUpgrade(t *testing.T) {
	ns := namespace(t, kube)
	dir, mount := diary(t)
	p := create(t, kube, ns, pod("p",
		"i=0; until [ -e /diary/go ]; do echo $i; i=$((i+1)); usleep 5000; done; echo $i >/diary/log", mount))
	p = await(t, kube, p, 60*time.Second, "running", phase(corev1.PodRunning))

	must(t, installClientPrograms(cluster.Dir(), ns))
	restart := exec.Command(filepath.Join(binDir(), "nomad"), "job", "restart",
		"-namespace", agentapi.Namespace, "-on-error", "fail", agentapi.Job)
	restart.Env = nomadEnv(t)
	if out, err := restart.CombinedOutput(); err != nil {
		t.Fatalf("nomad job restart: %v: %s", err, out)
	}

	if out, errOut, code := execIn(t, p, "c", nil, "echo", "there"); out != "there\n" || code != 0 {
		t.Errorf("exec: got %q, exit code %d, stderr %q", out, code, errOut)
	}
	letGo(t, dir)
	p = await(t, kube, p, 60*time.Second, "succeeded", phase(corev1.PodSucceeded))
	if n := status(p, "c").RestartCount; n != 0 {
		t.Errorf("got %d restarts, want 0", n)
	}
	lines, err := strconv.Atoi(readDiary(t, dir))
	must(t, err)
	if got := logs(t, kube, p, &corev1.PodLogOptions{}); lines == 0 || got != numbers(lines) {
		t.Errorf("got a log of %d lines, want the first %d numbers", strings.Count(got, "\n"), lines)
	}

	// The sleeper of a waiting container is the runtime's program.
	waiting := create(t, kube, ns, pod("waiting", "true", envFromSecret("missing")))
	sleeper := onClientMachine(t, "docker inspect -f '{{.State.Pid}}' $1", dockerIDOf(t, waiting))
	agent, err := cluster.AgentPID()
	must(t, err)
	for name, pid := range map[string]string{"runtime": sleeper, "agent": strconv.Itoa(agent)} {
		eventually(t, 10*time.Second, "the new "+name+" runs", func() error {
			program, err := os.ReadFile("/proc/" + pid + "/exe")
			if err == nil && !bytes.HasSuffix(program, []byte(ns)) {
				err = errors.New("its program lacks the mark")
			}
			return err
		})
	}
}

// installClientPrograms copies the programs of a Nomad client to dir/bin. A mark at their end tells versions apart.
func installClientPrograms(dir, mark string) error {
	for _, name := range shipped.ForPods() {
		program, err := os.ReadFile(filepath.Join(binDir(), name))
		if err != nil {
			return fmt.Errorf("%w: run make programs", err)
		}
		path := filepath.Join(dir, "bin", name)
		err = errors.Join(os.MkdirAll(filepath.Dir(path), 0o755),
			os.WriteFile(path+".new", append(program, mark...), 0o755), os.Rename(path+".new", path))
		if err != nil {
			return err
		}
	}
	return nil
}
