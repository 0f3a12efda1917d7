// Package nomadtest starts a real Nomad agent for tests, on free ports.
package nomadtest

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/connect"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// startTimeout is long, because other builds and tests may slow down the machine.
const startTimeout = 60 * time.Second

// Agent is a Nomad server and client in one process.
type Agent struct {
	Client *api.Client
	// Address is the HTTP API's URL.
	Address string
	cmd     *exec.Cmd
}

// Start runs "bin/nomad agent -dev" until the test ends, and waits until its client is ready. The argument `extra` is
// additional HCL configuration. If it enables ACLs, the API client has a management token. Start skips the test if
// bin/nomad does not exist.
func Start(t testing.TB, extra string) *Agent {
	t.Helper()
	bin := binary(t)
	dir := t.TempDir()
	ports := freePorts(t, 3)
	conf := fmt.Sprintf(`
bind_addr = "127.0.0.1"
disable_update_check = true
consul {
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}
ports { 
  http = %d
  rpc  = %d
  serf = %d
}
client { 
  alloc_dir = %q
  options { "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean" }
}
`, ports[0], ports[1], ports[2], filepath.Join(dir, "alloc"))
	for name, text := range map[string]string{"base.hcl": conf, "extra.hcl": extra} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	log, err := os.Create(filepath.Join(dir, "nomad.log"))
	if err != nil {
		t.Fatal(err)
	}
	a := &Agent{Address: fmt.Sprintf("http://127.0.0.1:%d", ports[0])}
	a.cmd = exec.Command(bin, "agent", "-dev",
		"-config", filepath.Join(dir, "base.hcl"), "-config", filepath.Join(dir, "extra.hcl"))
	a.cmd.Stdout, a.cmd.Stderr = log, log
	a.cmd.Env = environment()
	if err := a.cmd.Start(); err != nil {
		t.Fatalf("start %s: %v", bin, err)
	}
	t.Cleanup(func() {
		a.Stop()
		unmountBelow(t, dir)
		_ = log.Close()
		if t.Failed() {
			if out, err := os.ReadFile(log.Name()); err == nil {
				t.Logf("end of Nomad's log:\n%s", out[max(0, len(out)-4000):])
			}
		}
	})
	a.Client, err = api.NewClient(&api.Config{Address: a.Address})
	if err != nil {
		t.Fatal(err)
	}
	a.waitReady(t)
	return a
}

// Needs skips the test if the agent's version lacks the feature.
func (a *Agent) Needs(t testing.TB, f translate.Feature) {
	t.Helper()
	if v, err := connect.NomadVersion(t.Context(), a.Client); err != nil {
		t.Fatal(err)
	} else if translate.OlderNomad(v, string(f)) {
		t.Skipf("needs Nomad %s, this is %s", f, v)
	}
}

// unmountBelow unmounts all file systems below dir. The Nomad agent leaves the secrets directories of tasks mounted.
func unmountBelow(t testing.TB, dir string) {
	mounts, err := os.ReadFile("/proc/mounts")
	if err != nil {
		return // not Linux
	}
	const detach = 2 // MNT_DETACH, which only Linux defines
	for _, line := range strings.Split(string(mounts), "\n") {
		if f := strings.Fields(line); len(f) > 1 && strings.HasPrefix(f[1], dir+"/") {
			if err := syscall.Unmount(f[1], detach); err != nil {
				t.Logf("unmount %s: %v", f[1], err)
			}
		}
	}
}

// Stop stops the agent and waits until its process has exited.
func (a *Agent) Stop() {
	if a.cmd.ProcessState != nil {
		return
	}
	_ = a.cmd.Process.Signal(syscall.SIGINT)
	done := make(chan struct{})
	go func() {
		_ = a.cmd.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(15 * time.Second):
		_ = a.cmd.Process.Kill()
		<-done
	}
}

// Pause suspends the Nomad process with SIGSTOP. Connections stay open, but Nomad does not answer.
func (a *Agent) Pause() { _ = a.cmd.Process.Signal(syscall.SIGSTOP) }

// Resume continues a paused agent.
func (a *Agent) Resume() { _ = a.cmd.Process.Signal(syscall.SIGCONT) }

// Run registers a job, waits until all its tasks have started, and returns its
// allocation.
func (a *Agent) Run(t testing.TB, job *api.Job) *api.AllocationListStub {
	t.Helper()
	if _, _, err := a.Client.Jobs().Register(job, nil); err != nil {
		t.Fatalf("register job %s: %v", *job.ID, err)
	}
	var stub *api.AllocationListStub
	Eventually(t, 60*time.Second, "an allocation of job "+*job.ID+" runs", func() bool {
		allocs, _, err := a.Client.Jobs().Allocations(*job.ID, false, nil)
		if err != nil || len(allocs) == 0 {
			return false
		}
		stub = allocs[0]
		for _, task := range stub.TaskStates {
			if task.StartedAt.IsZero() {
				return false
			}
		}
		return len(stub.TaskStates) > 0
	})
	// Stop the job before Nomad shuts down. Otherwise the tasks would keep running after the test.
	t.Cleanup(func() {
		if _, _, err := a.Client.Jobs().Deregister(*job.ID, false, nil); err != nil {
			return // the test has stopped the agent
		}
		Eventually(t, 30*time.Second, "job "+*job.ID+" has ended", func() bool {
			got, _, err := a.Client.Allocations().Info(stub.ID, nil)
			return err != nil || got.ClientTerminalStatus()
		})
	})
	return stub
}

func (a *Agent) waitReady(t testing.TB) {
	t.Helper()
	Eventually(t, startTimeout, "Nomad's client is ready", func() bool {
		nodes, _, err := a.Client.Nodes().List((&api.QueryOptions{}).WithContext(context.Background()))
		if connect.Denied(err) {
			if token, _, err := a.Client.ACLTokens().Bootstrap(nil); err == nil {
				a.Client.SetSecretID(token.SecretID)
			}
		}
		return err == nil && len(nodes) == 1 && nodes[0].Status == api.NodeStatusReady
	})
}

// Eventually polls cond until it is true. The test fails after the timeout.
func Eventually(t testing.TB, timeout time.Duration, what string, cond func() bool) {
	t.Helper()
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if cond() {
			return
		}
	}
	t.Fatalf("not within %s: %s", timeout, what)
}

// binary returns the path of bin/nomad, or skips the test.
func binary(t testing.TB) string {
	t.Helper()
	_, file, _, _ := runtime.Caller(0)
	if !filepath.IsAbs(file) { // built with -trimpath; a test runs in the directory of its package
		dir, _ := os.Getwd() // without it, the search fails
		file = filepath.Join("/", dir, "go.mod")
	}
	for dir := filepath.Dir(file); dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err == nil {
			bin := filepath.Join(dir, "bin", "nomad")
			need.Programs(t, bin)
			return bin
		}
	}
	need.That(t, false, "the root of the module")
	return ""
}

// environment returns the environment for Nomad's process, without the NOMAD_ and AWS_ variables. They could change how
// Nomad behaves.
func environment() []string {
	var out []string
	for _, v := range os.Environ() {
		if !strings.HasPrefix(v, "NOMAD_") && !strings.HasPrefix(v, "AWS_") {
			out = append(out, v)
		}
	}
	return out
}

func freePorts(t testing.TB, n int) []int {
	t.Helper()
	var out []int
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		out = append(out, l.Addr().(*net.TCPAddr).Port)
	}
	return out
}
