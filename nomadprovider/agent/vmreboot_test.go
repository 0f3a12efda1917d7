package agent

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/nomad-kubelet/nomad-kubelet/internal/client/qemuproc"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podlogs"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/podruns"
	"github.com/nomad-kubelet/nomad-kubelet/translate/runtimespec"
	"github.com/nomad-kubelet/nomad-kubelet/translate/vmspec"
)

// rebootedVM is an agent after a power cut. Nomad has not started the qemu of its VM yet.
type rebootedVM struct {
	*Agent
	pod       pod
	spec      *agentapi.VM
	dir, name string
}

func newRebootedVM(t *testing.T, started time.Time, lifecycle string) rebootedVM {
	const id = "00000000-0000-0000-0000-00000000abcd"
	root, log := t.TempDir(), hclog.NewNullLogger()
	v := rebootedVM{
		Agent: &Agent{
			Allocations: root, Log: log, Logs: podlogs.Dir(t.TempDir()), runs: newRuns(podruns.Dir(t.TempDir()), root, nil, log),
		},
		pod: pod{allocation: id}, dir: filepath.Join(root, id, "vm"), name: agentapi.ContainerName(id, "vm"),
		spec: &agentapi.VM{Task: "vm", Log: runtimespec.LogName("n", "p", id, "vm")},
	}
	v.vms.ctx = t.Context()
	config := filepath.Join(v.dir, vmConfigFile)
	before := podruns.Run{Allocation: filepath.Dir(v.dir), Started: started, Lifecycle: []byte(lifecycle)}
	err := errors.Join(os.MkdirAll(filepath.Dir(config), 0o755), os.MkdirAll(filepath.Join(v.dir, "../alloc/logs"), 0o755),
		os.WriteFile(config, []byte(`{"task":"vm","log":"`+v.spec.Log+`"}`), 0o600),
		syscall.Mknod(filepath.Join(v.dir, vmspec.DriverMonitor), syscall.S_IFSOCK|0o600, 0),
		podruns.Dir(t.TempDir()).Write(v.name, before), v.runs.Dir.RestoreAll(root))
	run, readErr := v.runs.Dir.Read(v.name)
	if err := errors.Join(err, readErr); err != nil {
		t.Fatal(err)
	}
	v.runs.update(v.name, func(c *podContainer) { c.Run.Run = run })
	return v
}

// make test-chaos shows the wrong address that a VM gets without the wait.
func TestRebootedVMWaitsForNomad(t *testing.T) {
	for name, started := range map[string]time.Time{"started": time.Now(), "never started": {}} {
		t.Run(name, func(t *testing.T) {
			v := newRebootedVM(t, started, `{"restarts":true}`)
			v.resumeVMs()
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			if _, err := v.beginVM(ctx, v.pod, v.spec); v.vmOf(v.name) != nil || !errors.Is(err, qemuproc.ErrNotFound) {
				t.Errorf("the agent has not waited for qemu (error: %v)", err)
			}
		})
	}
}

func TestNewAndEndedVMsDoNotWait(t *testing.T) {
	v := newRebootedVM(t, time.Now(), `{}`)
	for _, dir := range []string{v.dir, filepath.Join(v.dir, "../new")} {
		if err := v.awaitQemu(t.Context(), v.pod, dir); err != nil {
			t.Errorf("%s: %v", dir, err)
		}
	}
}

func TestKillOfUnmanagedVM(t *testing.T) {
	v := newRebootedVM(t, time.Now(), `{"restarts":true}`)
	qemu, input := imitateQemu(t, v.dir)
	if err := v.awaitQemu(t.Context(), v.pod, v.dir); err != nil {
		t.Fatal(err)
	}
	request := httptest.NewRequest(http.MethodPost, "/?"+agentapi.ContainerQuery(v.name).Encode(), nil)
	v.serveKill(httptest.NewRecorder(), request)
	input.Close()
	if err := qemu.Wait(); qemu.ProcessState.Exited() {
		t.Errorf("the waiting qemu has survived the request: %v", err)
	}
}

// imitateQemu starts a process that looks like a waiting qemu. It ends with its input, or with the test.
func imitateQemu(t *testing.T, dir string) (*exec.Cmd, io.Closer) {
	qemu := exec.CommandContext(t.Context(), "sh", "-c", "echo; read line", "socket,path="+vmspec.Start)
	qemu.Dir = dir
	input, inErr := qemu.StdinPipe()
	output, outErr := qemu.StdoutPipe()
	if err := errors.Join(inErr, outErr, qemu.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = qemu.Wait() })
	if _, err := output.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	return qemu, input
}
