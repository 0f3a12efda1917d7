package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
)

// The agent finds Nomad's cni_path and registry logins through its ancestors. Here, Nomad ends before the agent looks.
//
//test:lane e2e-clusters
func TestNomadEndsWhileAgentStarts(t *testing.T) {
	programs := t.TempDir()
	gate := filepath.Join(programs, "gate")
	must(t, os.WriteFile(filepath.Join(programs, shipped.Agent), fmt.Appendf(nil, `#!/bin/bash
while [ $# = 0 ] && [ -e %q ]; do touch %[1]q.reached; sleep 0.1; done
exec -a "$0" %q "$@"`, gate, filepath.Join(binDir(), shipped.Agent)), 0o755))
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker, o.BinDir = false, programs+string(filepath.ListSeparator)+o.BinDir
	})
	must(t, os.WriteFile(gate, nil, 0o600))
	must(t, h.KillAgent())
	eventually(t, time.Minute, "the agent waits", func() error { _, err := os.Stat(gate + ".reached"); return err })
	h.kill(t, devcluster.Nomad)
	must(t, os.Remove(gate))
	h.start(t, devcluster.Nomad)
	eventually(t, time.Minute, "the agent descends from Nomad", func() error {
		pid, err := h.AgentPID()
		if err != nil {
			return err
		}
		out, err := exec.Command("sh", "-c", `ps -o args= -p $(ps -o ppid= -p $(ps -o ppid= -p $0))`, fmt.Sprint(pid)).Output()
		if !strings.Contains(string(out), "nomad agent") {
			return fmt.Errorf("the parent of the agent's executor is %q (%v), want Nomad", out, err)
		}
		return nil
	})
	await(t, h.kube, create(t, h.kube, namespace(t, h.kube), pod("p", obedient)), time.Minute, "ready", ready)
}
