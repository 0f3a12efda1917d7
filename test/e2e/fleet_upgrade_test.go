package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cli/devcluster"
	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/shipped"
	"github.com/nomad-kubelet/nomad-kubelet/internal/testing/need"
	"github.com/nomad-kubelet/nomad-kubelet/nomadprovider/agentapi"
	"github.com/nomad-kubelet/nomad-kubelet/test/internal/testbed"
)

// releasedCluster begins with the programs of the first release.
type releasedCluster struct {
	*testCluster
	programs string
	sh       func(script string, args ...string)
}

// releasedProgram returns the path of an earlier nomad-kubelet. Its other programs are beside it.
func releasedProgram(t *testing.T) string {
	t.Helper()
	path := os.Getenv("E2E_RELEASED")
	need.That(t, path != "", "E2E_RELEASED, as in make test-upgrade")
	return path
}

// releaseIs reports whether [releasedProgram] is from one of these commits. make names its directory after the commit.
func releaseIs(t *testing.T, commits ...string) bool {
	t.Helper()
	return slices.Contains(commits, filepath.Base(filepath.Dir(filepath.Dir(releasedProgram(t)))))
}

// dropNewerKeys removes the keys that [releasedProgram] may lack.
func dropNewerKeys(t *testing.T, c *config.Config) {
	if c.WebhookAddress = ""; releaseIs(t, "4a4fb34") {
		c.DiskPressure = config.DiskPressure{}
	}
}

func needSuspendingRelease(t *testing.T) {
	t.Helper()
	if releaseIs(t, "4a4fb34") {
		t.Skip("the first release cannot suspend a VM")
	}
}

func newReleasedCluster(t *testing.T, changes ...func(*devcluster.Options)) releasedCluster {
	released := releasedProgram(t)
	sh := func(script string, args ...string) {
		t.Helper()
		if out, err := exec.Command("sh", append([]string{"-ec", script, "sh"}, args...)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", script, err, out)
		}
	}
	programs := t.TempDir()
	sh(`cp "$1"* "$2"`, released, programs)
	h := newTestCluster(t, func(o *devcluster.Options) {
		o.NoDocker, o.BinDir = false, programs+string(filepath.ListSeparator)+o.BinDir
		o.Configure = func(c *config.Config) {
			allowDiaries(c)
			dropNewerKeys(t, c)
		}
		for _, change := range changes {
			change(o)
		}
	})
	h.useReleasedVMClass(t)
	return releasedCluster{h, programs, sh}
}

// useReleasedVMClass removes the label that neither the charts nor the Nodes of the releases have.
func (h *testCluster) useReleasedVMClass(t *testing.T) {
	testbed.MustKubectl(t, h.Cluster, "", "patch", "runtimeclass", "nomad-vm", "--type=merge",
		`-p={"scheduling": {"nodeSelector": {"runtime.nomad-kubelet.io/nomad-vm": null}}}`)
}

// install replaces the programs that match a pattern by the current ones.
func (h releasedCluster) install(pattern string) {
	for _, name := range append(shipped.ForPods(), shipped.Main) {
		if matches, _ := filepath.Match(pattern, name); matches {
			h.sh(`cd "$2"; cp "$1/$3" new; mv new "$3"`, binDir(), h.programs, name)
		}
	}
}

func (h releasedCluster) restartAgent() {
	h.sh(`NOMAD_ADDR=$2 NOMAD_TOKEN=$(cat "$3") "$1/nomad" job restart -namespace "$4" -on-error fail "$5"`,
		binDir(), h.NomadAddress(), h.ManagementTokenFile(), agentapi.Namespace, agentapi.Job)
}

// A pod that the first release has started gets the STOPSIGNAL of its image after the upgrade, although the runtime
// of that release did not record the signal.
//
//test:lane upgrade-from
func TestFleetUpgradeKeepsStopSignal(t *testing.T) {
	h := newReleasedCluster(t)
	h.sh(`docker -H "$1" commit "$(docker -H "$1" create --stop-signal SIGWINCH "$2" true)" winch:1`,
		h.DockerHost(), image)
	dir, mount := diary(t)
	p := create(t, h.kube, namespace(t, h.kube), pod("p",
		"trap 'echo WINCH >/diary/log; exit' WINCH; trap 'echo TERM >/diary/log; exit' TERM; sleep 1d & wait", mount,
		func(p *corev1.Pod) {
			p.Spec.Containers[0].Image, p.Spec.TerminationGracePeriodSeconds = "winch:1", new(int64(30))
		}))
	await(t, h.kube, p, time.Minute, "ready", ready)

	must(t, h.Stop(t.Context(), devcluster.NomadKubelet))
	h.install("*")
	h.restartAgent()
	h.start(t, devcluster.NomadKubelet)
	// This pod needs the new agent. Without the agent, Nomad would stop the old pod.
	await(t, h.kube, create(t, h.kube, p.Namespace, pod("new", obedient)), time.Minute, "ready", ready)

	remove(t, h.kube, p, nil)
	awaitGone(t, h.kube, p, time.Minute)
	if got := readDiary(t, dir); got != "WINCH" {
		t.Errorf("the container got %q, want WINCH", got)
	}
}
